# An application whose pods each have an agent beside them. There is no server, and nothing outlives
# a pod. docs/guide/kubernetes.md says how to create the Secret.
#
# A pod that has not joined after five minutes notifies the chat. If you then delete the pod, nobody
# closes that message. If only the agent's container crashes, the chat may be notified that it is back.
# An update starts one pod at a time, but a scale-up or an eviction can start a second with a wrong key.

# The seed name. It resolves to the addresses of all pods.
apiVersion: v1
kind: Service
metadata:
  name: web-gossip
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # a pod is ready only after it has found the others
  selector:
    app: web
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  strategy:
    # One new pod at a time. Two with the same wrong key would make each other ready.
    # Only the rollout that adds the agent to running pods needs 2, since the old ones have none.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      # For both containers together. The agent leaves the pool after the application has ended.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: agent
          image: registry.example.com/gossip-agent:0.10.0
          restartPolicy: Always  # a sidecar: it starts before the application, and stops after it
          args:
            - agent
            - -node=$(POD_NAME)
            - -datacenter=$(POD_NAMESPACE)
            - -bind=$(POD_IP)
            - -retry-join=web-gossip.$(POD_NAMESPACE).svc.cluster.local
            - -retry-interval=5s
            - -encrypt-file=/run/secrets/gossip/key
            - -notify-file=/run/secrets/gossip/chat-url
            # A folder inside the emptyDir, which is writable by everybody.
            - -data-dir=/var/lib/gossip/data
            # A dead pod never returns under its name.
            - -hcl=reconnect_timeout="2m"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          # The application starts once the agent has joined. The API listens only on the pod's
          # loopback, which httpGet cannot reach.
          startupProbe:
            exec:
              command:
                - python
                - -c
                - |
                  import http.client, sys
                  sys.tracebacklimit = 0
                  agent = http.client.HTTPConnection("127.0.0.1", 8500)
                  agent.request("GET", "/v1/agent/ready")
                  answer = agent.getresponse()
                  sys.exit(0 if answer.status == 200 else answer.read().decode())
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300  # longer than the five minutes after which the agent tells the chat
          resources:
            requests: {cpu: 50m, memory: 96Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: gossip-data, mountPath: /var/lib/gossip}
            - {name: gossip-secret, mountPath: /run/secrets/gossip, readOnly: true}
      containers:
        # Put your application here. This one borrows the Python of the agent's image.
        - name: app
          image: registry.example.com/gossip-agent:0.10.0
          command: [python, -u, /app/app.py]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: app, mountPath: /app}
            - {name: app-state, mountPath: /state}
      volumes:
        # If the agent crashes, it finds its event log here, and fetches only what it has missed.
        - name: gossip-data
          emptyDir: {}
        - name: gossip-secret
          secret: {secretName: web-gossip}
        - name: app
          configMap: {name: web-app}
        - name: app-state
          emptyDir: {}
