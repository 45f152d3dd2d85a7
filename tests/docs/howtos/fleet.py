"""The how-tos about setting up and securing machines."""

from tests.docs.howtos import ENCRYPTED, ONE, HowTo
from tests.support.pages import blocks, section

(CI_SETUP,) = blocks("sh", section("deploy-from-ci", "Set it up"))

(LOCAL_COMMANDS,) = blocks("sh", section("deploy-from-ci", "Commands on the agent's machine"))

NGINX_SITE = blocks("sh", section("deploy-from-ci", "Through a proxy"))[0]

NGINX = """cat >nginx.conf <<END
daemon off; master_process off; user root; pid nginx.pid; events {}
http { access_log off; include gossip.conf; }
END
here mkdir /var/lib/nginx
nsenter -t ${namespace[$host]} -n -m nginx -e stderr -p "$PWD" -c "$PWD/nginx.conf" &>nginx.log &
before_long 30 listens 10.0.0.1 8443
"""

HOW_TOS = [
    HowTo("fleet", "Without root or systemd", shows={"gossip members": "(?s)web-1.*alive.*web-2"}),
    HowTo("https", "Turn it on", shows={"gossip members": "web-1"}),
    HowTo(
        "machines",
        "Images, backups and moving a machine",
        shows={
            "gossip events -retained": "(?s)Set aside: .*deploy +- +v1.*-adopt.*status 2",
            "gossip events -discard": "(?s)Discarded:.*v1",
            "gossip receipts": "(?s)set aside at web-3.*status 2",
            "cat ran-1": r"\Av1\s*\z",
            "cat ran-2": r"\Av1\s*\z",
            "cat ran-3": r"\Av2-test\s*v1\s*\z",
        },
        after="cat ran-1\ncat ran-2\ncat ran-3\n",
    ),
    HowTo(
        "encryption",
        "After a missed rotation",
        before="""gossip keygen >key
gossip agent -node=one -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1 -event-handler='user:job=cat >>ran'
gossip event -handled job first
gossip leave && flock data-2/agent.lock true
# on 10.0.0.1
gossip keygen >key
until gossip keyring -rotate - <key; do sleep 1; done
gossip event job second
""",
        shows={
            "gossip keyring -list": r"\A(?s:(?!.*\[1/2\]).*\[2/2\])",
            "cat ran": r"\Afirst\s+second\s*\Z",
        },
        after="gossip keyring -list\nuntil grep -q second ran; do sleep 0.2; done\ncat ran\n",
    ),
    HowTo(
        "encryption",
        "Replace a leaked key",
        before="""gossip keygen >key
gossip agent -node=one -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1
gossip event -retain deploy v1
""",
        shows={
            "gossip events -retained |": "(?s)Set aside: .*v1.*status 2",
            "gossip events -adopt": "(?s)Adopted:.*v1",
            "gossip events -name": "v1",
        },
        after="# on 10.0.0.1\ngossip events -name=deploy -retained\n",
    ),
    HowTo(
        "deploy-from-ci",
        "Set it up",
        shows={
            "gossip event": "web-1 handled",
            "gossip receipts": "v2",
            "! gossip event": "Permission denied",
            "! curl": "needs one of http_tokens",
            "! gossip maint": "http.sock",
            "cat installed-version": "v2",
            "gossip history": 'deploy "v2": finished, started with the token ci',
        },
        after="! gossip event reboot\n"
        "! curl --noproxy '*' --cacert $CONSUL_CACERT $CONSUL_HTTP_ADDR/v1/agent/members\n"
        "# on 10.0.0.1\nunset CONSUL_HTTP_ADDR CONSUL_HTTP_TOKEN_FILE\n"
        "cat installed-version\n! gossip maint -enable\n" + LOCAL_COMMANDS,
    ),
    HowTo(
        "deploy-from-ci",
        "Through a proxy",
        1,
        before=f"{CI_SETUP}# on 10.0.0.1\n{NGINX_SITE}{NGINX}",
        shows={
            "! gossip keyring": r"opens the keyring(?!.*(server|pass a token))",
            "! gossip event": "needs one of http_tokens",
            "cat installed-version": "v3",
        },
        after="! gossip keyring -list\nunset CONSUL_HTTP_TOKEN_FILE\n"
        "! gossip event -handled deploy v4\ncat installed-version\n",
        peers=("nginx",),
    ),
    HowTo("acl", "Turn ACLs on", shows={"gossip acl list": "web +client"}),
    HowTo(
        "encryption",
        "Encrypt a new pool",
        shows={
            "gossip keyring -list": r"(?m)\[2/2\]",
            "gossip members": "(?s)one.*alive.*two.*alive",
        },
        after="gossip members\n",
    ),
    HowTo(
        "encryption",
        "Encrypt a running pool",
        before="""gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -retry-join=10.0.0.1
# on 10.0.0.1
""",
        shows={
            "gossip keyring -list": r"\[2/2\]",
            "gossip members": "(?s)one.*alive.*two.*alive",
        },
    ),
    HowTo(
        "encryption",
        "Rotate a key",
        before=ENCRYPTED,
        shows={
            "gossip keyring -rotate": "(?s)install .* ok.*use .* ok.*verify .* ok.*remove .* ok",
            "gossip keyring -list": r"\[2/2\]",
            "gossip members": "(?s)one.*alive.*three.*alive.*two.*alive",
        },
        after="""# on 10.0.0.3
gossip agent -node=three -bind=10.0.0.3 -data-dir=/var/lib/gossip -encrypt-file=key -retry-join=10.0.0.1
gossip members
""",
    ),
    HowTo(
        "security",
        "TLS between servers",
        before="""mkdir server client
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -config-dir=server
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -config-dir=client -retry-join=10.0.0.1
# on 10.0.0.1
""",
        shows={"curl http://127.0.0.1:8500/v1/catalog/service/consul": r'"Node": ?"one"'},
    ),
    HowTo("deployment", "Restarts", before=ONE, shows={"gossip members": "three .*alive"}),
    HowTo(
        "deployment",
        "Reload the configuration",
        shows={"gossip members -detailed": "tier=cache"},
    ),
    HowTo(
        "deployment",
        "IPv6",
        shows={"gossip members": r"(?s)one +\[::1\]:8301 +alive.*two +\[::1\]:8311 +alive"},
    ),
]
