# One server and two clients. docs/guide/containers.md says how to build the image and create the key.
name: gossip

x-agent: &agent
  image: gossip-agent
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  networks:
    default:
      aliases: [agents]  # this name resolves to all three containers
  configs:
    - source: agent
      target: /etc/gossip.hcl
  # With uid or gid on the secret, some engines start no container.
  secrets: [gossip-key]
  command: [agent, -config-file=/etc/gossip.hcl, -encrypt-file=/run/secrets/gossip-key]

services:
  server:
    <<: *agent
    hostname: server  # the node name; the default changes whenever the container is replaced
    command:
      [agent, -config-file=/etc/gossip.hcl, -encrypt-file=/run/secrets/gossip-key, -server, -bootstrap]
    volumes: ["server:/var/lib/gossip"]
    ports: ["127.0.0.1:8500:8500"]
  client-1:
    <<: *agent
    hostname: client-1
    volumes: ["client-1:/var/lib/gossip"]
  client-2:
    <<: *agent
    hostname: client-2
    volumes: ["client-2:/var/lib/gossip"]

configs:
  agent:
    content: |
      datacenter     = "compose"
      data_dir       = "/var/lib/gossip"
      retry_join     = ["agents"]
      retry_interval = "5s"
      client_addr    = "0.0.0.0"
      http_config {
        allow_hosts = ["server", "client-1", "client-2"]
        # The containers of this network, and the host through the published port.
        allow_write_http_from = ["172.30.83.0/24"]
      }

secrets:
  gossip-key:
    # A secret from a file would keep its owner and mode, so the agent's user could not read it.
    environment: GOSSIP_KEY

networks:
  default:
    ipam:
      config:
        - subnet: 172.30.83.0/24

volumes:
  server:
  client-1:
  client-2:
