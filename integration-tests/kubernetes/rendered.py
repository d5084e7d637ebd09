"""What the chart renders, without a cluster. scripts/check/deploy runs this."""

import base64
import json
import unittest
from typing import Any

import yaml
from namespace import CHART, DEPLOY, EXAMPLES, CommandError, run

DEDICATED = {"coordinators": {"dedicated": True}}
EVERYTHING = yaml.safe_load((EXAMPLES / "dedicated.yaml").read_text())
APPLIED = yaml.safe_load((EXAMPLES / "apply.yaml").read_text())
AUTH = {"auth": {"secretName": "users", "superUsers": ["admin"]}}
SIGN_ON = yaml.safe_load((EXAMPLES / "console.yaml").read_text())
TLS = {"tls": {"secretName": "tls"}}
INGRESS = {"url": "https://tools.example.com/", "ingress": {"enabled": True}}
ANONYMOUS = {"enabled": True, "allowAnonymous": True}
UNENCRYPTED = {"enabled": True, "allowUnencrypted": True}
MONITORING = {"monitoring": {"enabled": True}}
PROXY = {"brokers": {"extraContainers": [{"name": "proxy", "image": "proxy"}]}}
USER = {"name": "a", "passwordEnv": "A"}
DIGEST = "sha256:" + "a" * 64


def topic(settings, **more):
    return {"topics": [{"name": "a", "partitions": 1, "settings": settings, **more}]}


def mirror(**more):
    return {"mirror": {"enabled": True, "from": "primary:9092", **more}}


def tables(**more):
    return {"tables": {"enabled": True, "topics": ["a"], "to": "s3://lake", **more}}


def apply(**more):
    return {"apply": {"enabled": True, **more}}


def console(**more: object) -> dict[str, Any]:
    return {"console": {"enabled": True, **more}}


def sign_on(url: str = SIGN_ON["console"]["url"], **oidc: object) -> dict[str, Any]:
    return SIGN_ON | console(url=url, oidc=SIGN_ON["console"]["oidc"] | oidc)


def policy(**more: object) -> dict[str, Any]:
    return {"networkPolicy": {"enabled": True, **more}}


REFUSED = [
    ({"tls": {"enabled": True}}, "'enabled' not allowed"),
    ({"brokers": {"replica": 1}}, "'replica' not allowed"),
    ({"coordinators": {"replicas": 2}}, "one of 1, 3, 5"),
    ({"auth": {"users": ["alice"]}}, "auth.secretName is missing"),
    ({"auth": {"secretName": "users"}}, "auth.superUsers is empty"),
    ({"auth": {"secretName": "users", "superUsers": ["a;User:b"]}}, "does not match pattern"),
    ({"external": {"enabled": True, "type": "LoadBalancer"}}, "external.host needs"),
    ({"external": {"enabled": True, "sourceRanges": ["10.0.0.0/8"]}}, "protects only the type LoadBalancer"),
    ({"settings": {"listeners": "SSL://:1"}}, "leave out listeners"),
    ({"settings": {"log.dirs": "/tmp"}}, "leave out log.dirs"),
    ({"brokers": {"env": [{"name": "KAFKA_NODE_ID", "value": "1"}]}}, "leave out KAFKA_NODE_ID"),
    ({"settings": {"ssl.client.auth": "required"}}, "use tls.clientCertificates"),
    ({"settings": {"sasl.enabled.mechanisms": "PLAIN"}}, "no effect without auth.secretName"),
    ({"settings": {"default.replication.factor": 4}}, "more replicas than there are brokers"),
    ({"tls": {"clientCertificates": True}}, "needs tls.secretName"),
    ({"tieredStorage": {"url": "file:///var/lib/ottla/tier"}}, "that all brokers share"),
    ({"settings": {"log.retention.ms": 2**63 - 1}}, "maximum"),
    ({"tieredStorage": {"secretName": "bucket"}}, "tieredStorage.url is missing"),
    ({"tieredStorage": {"url": "gs://bucket", "region": "eu"}}, "region is only for s3://"),
    ({"topics": [{"name": "a", "partitions": 1, "replicas": 4}]}, "more replicas than there are brokers"),
    (topic({"log.retention.ms": 1}), "log.retention.ms, which is not a setting of topics"),
    (topic({"retention.ms": "1;b"}), "a semicolon in retention.ms"),
    (topic({"cleanup.policy": "delete"}, cleanupPolicy="compact"), "both cleanupPolicy and"),
    (topic({"remote.storage.enable": True}), "needs tieredStorage.url"),
    (topic({"ottla.relay.enable": True}) | {"tieredStorage": {"url": "s3://a"}}, "needs zones.enabled"),
    (topic({"ottla.relay.enable": True}) | {"zones": {"enabled": True}}, "needs tieredStorage.url"),
    ({"image": {"tag": 1.10}}, "image.tag: put it in quotes"),
    ({"image": {"registry": "https://example.com"}}, "image.registry: leave out the scheme"),
    ({"image": {"registry": "example.com", "repository": "example.com/b"}}, "leave out image.registry"),
    ({"image": {"repository": "broker:1"}}, "image/repository"),
    ({"image": {"digest": DIGEST}} | DEDICATED, "image.coordinator.digest is missing"),
    ({"fullnameOverride": "a.b"}, "fullnameOverride, must begin"),
    ({"fullnameOverride": "a", "plainNames": True}, "contradicts plainNames"),
    ({"external": {"enabled": True, "nodePort": 65533}}, "above 65535"),
    ({"external": {"enabled": True, "host": "0.0.0.0"}}, "clients cannot connect"),
    ({"brokers": {"resources": {"requests": {"memory": "4097Mi"}}}}, "above limits.memory, which is 4Gi"),
    ({"brokers": {"resources": {"limits": {"cpu": "500m"}}}}, "requests.cpu is above"),
    ({"brokers": {"resources": {"limits": {"memory": "8GB"}}}}, "8GB is not a quantity"),
    ({"coordinators": {"dedicated": True, "storage": {"size": "0Gi"}}}, "coordinators.storage.size"),
    ({"brokers": {"volumes": [{"name": "nodes"}]}}, "a volume named nodes"),
    ({"brokers": {"volumeMounts": [{"name": "data", "mountPath": "/var/lib/ottla"}]}}, "at /var/lib/ottla already"),
    ({"mirror": {"enabled": True}}, "mirror.from is missing"),
    (mirror(replicas=2), "'replicas' not allowed"),
    (mirror(topics="orders"), "mirror/topics"),
    (mirror(user="alice"), "alice is neither in auth.superUsers"),
    (mirror(env=[{"name": "POD_NAMESPACE"}]), "leave out POD_NAMESPACE"),
    (mirror(resources={"requests": {"memory": "3Gi"}}), "mirror.resources.requests.memory is above"),
    (mirror() | {"image": {"digest": DIGEST}}, "image.mirror.digest is missing"),
    (tables(topics=[]), "tables.topics is missing"),
    (tables(topics=["--once"]), "tables/topics"),
    (tables(to=""), "exactly one of"),
    (tables(catalog="https://example.com"), "exactly one of"),
    (tables(to="", catalog="https://example.com"), "requires tables.namespace"),
    (tables(warehouse="w"), "requires tables.catalog"),
    (tables(to="/lake"), "tables.to must be a bucket"),
    (tables(user="alice"), "tables.user: alice is neither"),
    (tables() | {"image": {"digest": DIGEST}}, "image.tables.digest is missing"),
    (apply(acls=[{"user": "a"}]), "apply.acls requires an authorizer"),
    (apply(acls=[{"user": 42798}]) | AUTH, "acls.0.user"),
    (apply(acls=[{"user": "a", "topic": ["b", 1.1]}]) | AUTH, "acls.0.topic"),
    (apply(quotas=[{"clientId": False}]), "quotas.0.clientId"),
    (apply(schemas=[{"subject": 8}]), "schemas.0.subject"),
    (apply(acls=[{"user": "a", "topics": "a"}]) | AUTH, "invalid propertyName 'topics'"),
    (apply(users=[USER]), "apply.users requires auth.secretName"),
    (apply(users=[USER]) | AUTH | {"settings": {"sasl.enabled.mechanisms": "PLAIN"}}, "requires SCRAM-SHA-256 or"),
    (apply(users=[USER]) | AUTH, "apply.secretName is missing"),
    (apply(users=[USER], env=[{"name": "A", "value": "secret"}]) | AUTH, "must come from a Secret"),
    (apply(users=[USER | {"password": "secret"}]) | AUTH, "invalid propertyName 'password'"),
    (apply(users=[USER | {"name": "ottla-node"}]) | AUTH, "only for the nodes"),
    (apply(schemas=[{"subject": "a"}]), "requires schemaRegistry.enabled"),
    (apply(schemas=[{"file": "a.avsc"}]) | {"schemaRegistry": {"enabled": True}}, "not in apply.files"),
    (apply(topics=[{"name": "a", "replicas": 4}]), "apply.topics: a has more replicas"),
    (apply(prune=["a*"]) | topic({}), "would delete a, which is in topics"),
    (apply(files={"helm-values.yaml": ""}), "invalid propertyName 'helm-values.yaml'"),
    (apply(user="alice"), "apply.user: alice is neither"),
    (apply() | {"image": {"digest": DIGEST}}, "image.apply.digest is missing"),
    ({"auth": AUTH["auth"] | {"nodeUsers": ["ottla-node", "admin"]}}, "admin is only for the nodes"),
    ({"auth": {"nodeUsers": []}}, "auth/nodeUsers"),
    ({"tls": {"nodeSubjects": ["User:CN=a"]}}, "tls/nodeSubjects"),
    ({"monitoring": {"manualUrl": "example.com/manual"}}, "monitoring/manualUrl"),
    (console(url="tools.example.com"), "console/url"),
    (console(trustedProxies=["10.0.0.1:80"]), "console/trustedProxies"),
    (console() | {"tls": {"secretName": "tls", "clientCertificates": True}}, "contradicts tls.clientCertificates"),
    (console() | {"settings": {"ottla.console.enable": False}}, "contradicts ottla.console.enable"),
    (console() | {"settings": {"ottla.console.listener": "EXTERNAL"}}, "leave out ottla.console.listener"),
    (console(ingress={"enabled": True}), "console.url is missing"),
    (console(**INGRESS | {"url": "https://192.0.2.1/"}), "not an IP address"),
    (console(**INGRESS | {"url": "http://localhost.example.com/"}) | AUTH, "no passwords over plain HTTP"),
    (console(**INGRESS), "give everybody who reaches it access"),
    (console(**INGRESS, trustedProxies=["10.0.0.0/8"]) | AUTH | TLS, "console.tls.secretName is missing"),
    (SIGN_ON | {"console": SIGN_ON["console"] | {"tls": {}}}, "console.tls.secretName is missing"),
    (console(**INGRESS | {"ingress": UNENCRYPTED}) | AUTH, "console.trustedProxies is missing"),
    ({"external": {"enabled": True}}, "give everybody who can connect full access"),
    ({"external": {"enabled": True}} | TLS, "give everybody who can connect full access"),
    ({"monitoring": {"user": "ottla-node"}} | AUTH, "ottla-node is only for the nodes"),
    (MONITORING | {"settings": {"authorizer.class.name": "a"}}, "monitoring.secretName is missing"),
    (console(proxyPort=4180), "requires a proxy in brokers.extraContainers"),
    (console(proxyPort=8080) | PROXY, "one of the broker's own ports"),
    (console(proxyPort=4180, **TLS) | PROXY, "configure TLS there"),
    (sign_on(issuerUrl=""), "console.oidc.issuerUrl is missing"),
    (sign_on(clientId=""), "console.oidc.clientId is missing"),
    (sign_on(clientSecret="secret"), "'clientSecret' not allowed"),
    (sign_on(url=""), "console.url is missing"),
    (sign_on(url="http://tools.example.com/"), "https:// for sign-on"),
    (sign_on() | {"auth": {}, "settings": {}}, "auth.secretName is missing"),
    (sign_on() | {"settings": {}}, "requires OAUTHBEARER"),
    (sign_on() | {"settings": {"sasl.enabled.mechanisms": "OAUTHBEARER"}}, "requires sasl.oauthbearer.jwks"),
    (policy(clients=[{"podSelector": {"app": "shop"}}]), "'app' not allowed"),
    ({"brokers": {"extraContainers": [{"name": "broker", "image": "a"}]}}, "a container named broker"),
    ({"brokers": {"initContainers": [{"name": "a"}]}}, "missing property 'image'"),
    ({"extraObjects": [{"apiVersion": "v1", "metadata": {}}]}, "missing property 'kind'"),
]

WARNED = [
    (apply(enabled=False, prune=["a*"]), "apply.prune has no effect without apply.enabled"),
    ({"auth": {"nodeUsers": ["a"]}}, "auth.nodeUsers has no effect without auth.secretName"),
    ({"tls": {"secretName": "tls", "nodeSubjects": ["CN=a"]}} | AUTH, "tls.nodeSubjects has no effect"),
    (mirror(enabled=False), "mirror.from has no effect without mirror.enabled"),
    (tables(enabled=False, topics=[]), "tables.to has no effect without tables.enabled"),
    ({"image": {"mirror": {"digest": DIGEST}}}, "image.mirror.digest has no effect"),
    ({"external": {"type": "LoadBalancer"}}, "external.type has no effect without external.enabled"),
    ({"external": {"annotations": {"a": "b"}}}, "external.annotations has no effect"),
    ({"external": EVERYTHING["external"] | {"nodePort": 31000}} | AUTH, "external.nodePort has no effect"),
    ({"external": ANONYMOUS | {"nodePort": 32765}}, "outside of 30000 to 32767"),
    ({"monitoring": {"labels": {"a": "b"}}}, "monitoring.labels has no effect"),
    ({"monitoring": {"enabled": True, "alerts": False, "manualUrl": "https://a"}}, "without monitoring.alerts"),
    ({"monitoring": {"dashboard": {"namespace": "a"}}}, "without monitoring.dashboard.enabled"),
    ({"console": {"readOnly": True}}, "console.readOnly has no effect without console.enabled"),
    ({"console": {"ingress": {"enabled": True}}}, "console.ingress.enabled has no effect without console.enabled"),
    (console(ingress={"className": "a"}), "without console.ingress.enabled"),
    ({"monitoring": {"user": "a"}}, "monitoring.user has no effect without auth.secretName"),
    (policy(enabled=False, clients=[{"podSelector": {}}]), "without networkPolicy.enabled"),
    (policy(external=[{"podSelector": {}}]), "networkPolicy.external has no effect"),
    (SIGN_ON | policy(), "networkPolicy.console is empty"),
    (policy() | {"monitoring": {"enabled": True}}, "networkPolicy.metrics is empty"),
    ({"disruptionBudget": {"enabled": False, "maxUnavailable": 2}}, "maxUnavailable has no effect"),
    ({"disruptionBudget": {"maxUnavailable": 0}}, "can be drained"),
    ({"coordinators": {"storage": {"size": "1Gi"}}}, "coordinators.storage has no effect"),
    ({"image": {"coordinator": {"digest": DIGEST}}}, "image.coordinator.digest has no effect"),
    ({"zones": {"enabled": True}}, "only from 1.35 on"),
    ({"settings": {"min.insync.replicas": 4}}, "above brokers.replicas"),
    ({"topics": [{"name": name, "partitions": 1} for name in ("a.b", "a_b")]}, "a_b collides"),
    ({"brokers": {"podLabels": {"app.kubernetes.io/name": "a"}}}, "name has no effect"),
    ({"brokers": {"volumeMounts": [{"name": "ca", "mountPath": "/ca"}]}}, "ca is not in brokers.volumes"),
]


def helm(values, *arguments):
    return run("helm", *arguments, "shop", CHART, "--values=-", text=json.dumps(values))


def render(values, kind="StatefulSet", version="1.35.0"):
    text = helm(values, "template", "--kube-version", version)
    return [item for item in yaml.safe_load_all(text) if item["kind"] == kind]


def pods(values):
    return [item["spec"]["template"]["spec"] for item in render(values)]


def client_pod(values):
    [deployment] = render(values, "Deployment")
    return deployment["spec"]["template"]["spec"]


def settings(values, key):
    """Its value for the brokers, and for dedicated coordinators."""
    name = "KAFKA_" + key.upper().replace(".", "_")
    return [{it["name"]: it.get("value") for it in pod["containers"][0]["env"]}.get(name) for pod in pods(values)]


def setting(values, key):
    return settings(values, key)[0]


def console_settings(values: dict[str, Any]) -> dict[str, str]:
    prefix, variables = "KAFKA_OTTLA_CONSOLE_", pods(values)[0]["containers"][0]["env"]
    return {it["name"].removeprefix(prefix): it["value"] for it in variables if it["name"].startswith(prefix)}


def hook(values, *arguments):
    text = helm(values, "template", "--show-only=templates/apply.yaml", *arguments)
    files, job = yaml.safe_load_all(text)
    return files, job, job["spec"]["template"]["spec"]


class Chart(unittest.TestCase):
    def test_wrong_values_are_refused(self):
        for values, reason in REFUSED:
            with self.subTest(values), self.assertRaisesRegex(CommandError, reason):
                render(values)

    def test_doubtful_values_are_named(self):
        for values, reason in WARNED:
            with self.subTest(values):
                [brokers] = render(values, version="1.34.0")
                [warning] = brokers["metadata"]["annotations"]["ottla/warnings"].splitlines()
                self.assertIn(reason, warning)

    def test_sound_values_get_no_warning(self):
        resources = {"requests": {"memory": 2**32, "cpu": "700m"}, "limits": {"cpu": 0.7}}
        for values in (
            EVERYTHING,
            SIGN_ON,
            console(**INGRESS | {"ingress": UNENCRYPTED}, trustedProxies=["10.0.0.0/8"]) | AUTH,
            {"external": {"enabled": True}, "tls": {"secretName": "tls", "clientCertificates": True}},
            {"monitoring": {"user": "a"}} | AUTH,
            {"disruptionBudget": {"enabled": False}, "brokers": {"resources": resources}},
        ):
            self.assertNotIn("annotations", render(values)[0]["metadata"])

    def test_the_example_of_the_relay_has_racks_a_bucket_and_networks(self):
        values = yaml.safe_load((EXAMPLES / "relay.yaml").read_text())
        self.assertIn("topology.kubernetes.io/zone", setting(values, "broker.rack"))
        self.assertEqual(setting(values, "ottla.remote.storage"), "s3://example/ottla")
        self.assertIn("1a=10.0.0.0/20,eu-central-1b=", setting(values, "ottla.rack.networks"))
        self.assertIn("ottla.relay.enable=true", setting(values, "ottla.create.topics"))

    def test_ipv6_addresses_are_advertised_in_brackets(self):
        for host, told in ("", "[$(HOST_IP)]"), ("fd00::1", "[fd00::1]"), ("[fd00::1]", "[fd00::1]"), ("a", "a"):
            values = {"external": ANONYMOUS | {"host": host}}
            self.assertIn(f",EXTERNAL://{told}:", setting(values, "advertised.listeners"))

    def test_openshift_assigns_the_ids_that_the_user_has_not_chosen(self):
        rest = {
            "runAsNonRoot": True,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        }
        for own in {}, {"fsGroup": 1000680000}:
            values = DEDICATED | {"openshift": True, "podSecurityContext": own}
            self.assertEqual([pod["securityContext"] for pod in pods(values)], [rest | own] * 2)

    def test_immutable_fields_are_as_the_api_server_returns_those_of_the_release(self):
        brokers, coordinators = render(DEDICATED)
        for item, component, size in (brokers, "broker", "100Gi"), (coordinators, "coordinator", "4Gi"):
            labels = {"name": "ottla", "instance": "shop", "component": component}
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
            released = {
                "serviceName": f"shop-{component}",
                "podManagementPolicy": "Parallel",
                "selector": {"matchLabels": {f"app.kubernetes.io/{key}": value for key, value in labels.items()}},
                "volumeClaimTemplates": [
                    {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim}
                ],
            }
            self.assertEqual({key: item["spec"][key] for key in released}, released)

    def test_all_services_keep_pods_that_are_not_in_sync(self):
        services = render(EVERYTHING, "Service")
        self.assertEqual([it["spec"].get("publishNotReadyAddresses") for it in services], [True] * 10)

    def test_lists_are_joined_as_their_key_demands(self):
        for key, items, text in [
            ("super.users", ["User:CN=a,O=x", "User:CN=b", "O=y"], "User:CN=a,O=x;User:CN=b,O=y"),
            ("ottla.first.users", ["SCRAM-SHA-512=[a]", "SCRAM-SHA-512=[b]"], "SCRAM-SHA-512=[a];SCRAM-SHA-512=[b]"),
            ("ottla.create.topics", ["a:1:1", "b:1:1"], "a:1:1;b:1:1"),
            ("listener.name.clients.ssl.truststore.certificates", ["a", "b"], "a\nb"),
            ("ssl.principal.mapping.rules", ["RULE:(.*)/$1/", "DEFAULT"], "RULE:(.*)/$$1/,DEFAULT"),
        ]:
            self.assertEqual(setting({"tls": {"secretName": "tls"}, "settings": {key: items}}, key), text)

    def test_images_take_a_repository_a_digest_and_a_numeric_tag(self):
        other = DIGEST.replace("aa", "bb")
        for image, names in [
            ({"tag": 20260101}, ["ottla-broker:20260101", "ottla-coordinator:20260101"]),
            (
                {"registry": "r.io", "repository": "b", "tag": 0, "coordinator": {"repository": "c"}},
                ["r.io/b:0", "r.io/c:0"],
            ),
            (
                {"digest": DIGEST, "coordinator": {"repository": "r.io:5000/c", "digest": other}},
                [f"ottla-broker@{DIGEST}", f"r.io:5000/c@{other}"],
            ),
        ]:
            self.assertEqual([pod["containers"][0]["image"] for pod in pods(DEDICATED | {"image": image})], names)

    def test_fullname_override_reaches_every_name_and_address(self):
        for values in {}, EVERYTHING, SIGN_ON:
            renamed = helm(values | {"fullnameOverride": "events"}, "template")
            self.assertEqual(renamed, helm(values, "template").replace("shop-", "events-"))

    def test_topics_take_settings(self):
        values = topic({"retention.ms": 604800000, "cleanup.policy": ["compact", "delete"], "preallocate": False})
        values["topics"] += [{"name": "b", "partitions": 2, "cleanupPolicy": "compact"}, {"name": "c", "partitions": 3}]
        self.assertEqual(
            setting(values, "ottla.create.topics"),
            "a:1:3::cleanup.policy=compact,delete preallocate=false retention.ms=604800000;b:2:3:compact;c:3:3",
        )

    def test_one_mirror_runs_with_the_selection_and_the_restrictions_of_the_brokers(self):
        self.assertEqual(render({}, "Deployment"), [])
        values = mirror(topics=["a.*", "-b$(c)"], excludeTopics=["ab"], groups=["g"], syncAcls=True)
        values["mirror"] |= {"extraArgs": ["--no-quotas"], "serviceAccountName": "msk"}
        values |= {"openshift": True, "image": {"registry": "example.com", "tag": "7", "pullSecrets": ["pull"]}}
        [deployment] = render(values, "Deployment")
        self.assertEqual((deployment["spec"]["replicas"], deployment["spec"]["strategy"]), (1, {"type": "Recreate"}))
        pod, [brokers] = client_pod(values), pods(values)
        [container] = pod["containers"]
        self.assertEqual(
            " ".join(container["args"]),
            "migrate --follow --bootstrap=shop-broker.$(POD_NAMESPACE).svc:9092 --from=primary:9092 "
            "--topic=a.* --topic=-b$$(c) --exclude-topic=ab --group=g --sync-acls --no-quotas",
        )
        self.assertEqual((container["image"], pod["serviceAccountName"]), ("example.com/ottla:7", "msk"))
        self.assertEqual(container["securityContext"], brokers["containers"][0]["securityContext"])
        for key in "securityContext", "imagePullSecrets", "automountServiceAccountToken":
            self.assertEqual(pod[key], brokers[key])

    def test_no_service_or_budget_selects_the_mirror(self):
        values = EVERYTHING | mirror()
        labels = render(values, "Deployment")[0]["spec"]["template"]["metadata"]["labels"]
        selectors = [it["spec"]["selector"] for it in render(values, "Service")]
        selectors += [it["spec"]["selector"]["matchLabels"] for it in render(values, "PodDisruptionBudget")]
        self.assertEqual([it for it in selectors if it.items() <= labels.items()], [])

    def test_the_mirror_gets_the_secrets_that_its_arguments_name_and_no_others(self):
        auth = {"auth": {"secretName": "users", "superUsers": ["admin"], "users": ["alice"]}}
        for values, files in [
            (mirror(), []),
            (mirror() | auth | {"tls": {"secretName": "tls"}}, ["tls/ca.crt", "users/admin"]),
            (mirror(user="alice", secretName="source") | auth, ["source/client.properties", "users/alice"]),
            (
                mirror() | {"tls": {"secretName": "tls", "clientCertificates": True}},
                ["tls/ca.crt", "tls/tls.crt", "tls/tls.key"],
            ),
        ]:
            with self.subTest(values):
                pod = client_pod(values)
                [container] = pod["containers"]
                paths = {it["name"]: it["mountPath"] for it in container.get("volumeMounts", [])}
                mounted = [
                    f"{paths[volume['name']]}/{item['path']}"
                    for volume in pod.get("volumes", [])
                    for item in volume["secret"].get("items", [{"path": "client.properties"}])
                ]
                named = [it.partition("=")[2] for it in container["args"] if "=/" in it]
                expected = [f"/etc/ottla/{file}" for file in files]
                self.assertEqual((mounted, named), (expected, expected))

    def test_the_table_writer_gets_its_destination_and_credentials(self):
        command = "table sync --bootstrap=shop-broker.$(POD_NAMESPACE).svc:9092 a"
        [container] = client_pod(tables())["containers"]
        self.assertEqual((" ".join(container["args"]), container.get("envFrom")), (f"{command} --to=s3://lake", None))
        values = tables(to="", catalog="https://example.com", namespace="n", warehouse="w", excludeTopics=["b"])
        values["tables"] |= {"secretName": "keys", "filesSecretName": "files", "extraArgs": ["--no-maintenance"]}
        pod = client_pod(values | {"tls": {"secretName": "tls"}, "image": {"tag": "7"}})
        [container] = pod["containers"]
        self.assertEqual(
            " ".join(container["args"]),
            f"{command} --ca=/etc/ottla/tls/ca.crt --catalog=https://example.com --namespace=n --warehouse=w "
            "--exclude-topic=b --no-maintenance",
        )
        self.assertEqual((container["image"], container["envFrom"]), ("ottla:7", [{"secretRef": {"name": "keys"}}]))
        self.assertEqual([it["secret"]["secretName"] for it in pod["volumes"]], ["files", "tls"])
        self.assertEqual(container["volumeMounts"][0]["mountPath"], "/etc/ottla/tables")

    def test_the_hook_changes_nothing_in_the_nodes(self):
        for values in {}, EVERYTHING:
            values = values | {key: APPLIED[key] for key in ("auth", "schemaRegistry")}
            changed = APPLIED["apply"] | {"prune": ["shop.*"], "allowDataLoss": True, "files": {"a.yaml": ""}}
            self.assertEqual(render(values | {"apply": changed}), render(values))
            self.assertEqual(render(values, "Job"), [])

    def test_the_hook_gets_the_lists_and_files_as_they_are_written(self):
        lists = {key: value for key, value in APPLIED["apply"].items() if isinstance(value, list)}
        files, _, _ = hook(APPLIED | {"apply": APPLIED["apply"] | {"files": {"a.avsc": ' "int"\r\n'}}})
        self.assertEqual(yaml.safe_load(files["data"].pop("helm-values.yaml")), lists)
        self.assertEqual(files["data"], {"a.avsc": ' "int"\r\n'})
        self.assertEqual(hook(apply())[0]["data"], {"helm-values.yaml": "topics: []"})

    def test_the_values_accept_the_keys_of_cluster_files_except_password_files(self):
        lists = json.loads((DEPLOY.parent / "crates/cli/cluster.schema.json").read_text())["properties"]
        values = json.loads((CHART / "values.schema.json").read_text())["properties"]["apply"]["properties"]
        for name in lists.keys() - {"$schema"}:
            keys = lists[name]["items"]["properties"].keys() - {"passwordFile"}
            self.assertEqual(set(values[name]["items"]["propertyNames"]["enum"]), keys)

    def test_the_hook_deletes_only_on_request_and_argo_cd_sees_the_request(self):
        command = "apply /etc/ottla/apply --bootstrap=shop-broker.$(POD_NAMESPACE).svc:9092"
        for values, options in [
            (apply(), "--yes --timeout=1m"),
            (apply(prune=["a*", "b*"]), "--yes --timeout=1m --prune=a* --prune=b*"),
            (apply(allowDataLoss=True, extraArgs=["-v"]), "--yes --timeout=1m --allow-data-loss -v"),
        ]:
            files, job, pod = hook(values)
            self.assertEqual(" ".join(pod["containers"][0]["args"]), f"{command} {options}")
            self.assertEqual(files["metadata"]["annotations"], {"ottla/options": options})
            self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "post-install,post-upgrade")

    def test_the_hook_waits_for_each_broker_only_at_the_installation(self):
        _, _, pod = hook(APPLIED | {"brokers": {"replicas": 2}})
        login = pod["containers"][0]["args"][3:7]
        self.assertEqual(
            [it["args"][1:6] for it in pod["initContainers"]],
            [[f"--bootstrap=shop-broker-{number}.shop-broker.$(POD_NAMESPACE).svc:9092", *login] for number in (1, 2)],
        )
        self.assertNotIn("initContainers", hook(APPLIED, "--is-upgrade")[2])

    def test_the_hook_accepts_an_authorizer_in_settings_and_a_password_in_another_secret(self):
        hook(apply(acls=[{"user": "a"}]) | {"settings": {"authorizer.class.name": "StandardAuthorizer"}})
        variable = {"name": "A", "valueFrom": {"secretKeyRef": {"name": "of-a", "key": "password"}}}
        _, _, pod = hook(apply(users=[USER], env=[variable]) | AUTH)
        self.assertIn(variable, pod["containers"][0]["env"])

    def test_nodes_authenticate_as_the_first_of_their_users_and_accept_all(self):
        values = DEDICATED | {"auth": AUTH["auth"] | {"nodeUsers": ["new", "old"]}}
        new, old = (f'"${{dir:/etc/ottla/users:{name}}}"' for name in ("new", "old"))
        for line in settings(values, "listener.name.controller.plain.sasl.jaas.config"):
            self.assertEqual(line.split(maxsplit=2)[2], f'username="new" password={new} user_new={new} user_old={old};')
        self.assertEqual(settings(values, "ottla.node.principals"), ["User:new;User:old"] * 2)
        self.assertEqual(setting(values, "super.users"), "User:new;User:old;User:admin")
        keys = [[it["key"] for it in pod["volumes"][0]["secret"]["items"]] for pod in pods(values)]
        self.assertEqual(keys, [["admin", "new", "old"], ["new", "old"]])
        # Images of earlier releases do not know the setting.
        self.assertIsNone(setting(AUTH, "ottla.node.principals"))

    def test_nodes_accept_the_listed_subjects(self):
        values = DEDICATED | {"tls": {"secretName": "tls", "nodeSubjects": ["CN=a,O=x", "CN=b"]}}
        self.assertEqual(settings(values, "ottla.node.principals"), ["User:CN=a,O=x;User:CN=b"] * 2)

    def test_prometheus_authenticates_to_the_brokers_as_a_user_without_other_permissions(self) -> None:
        values = DEDICATED | MONITORING | AUTH
        [monitor], [secret] = render(values, "ServiceMonitor"), render(values, "Secret")
        brokers, coordinators = monitor["spec"]["endpoints"]
        self.assertEqual(base64.b64decode(secret["data"]["username"]), b"prometheus")
        self.assertEqual(
            brokers["basicAuth"],
            {
                "username": {"name": secret["metadata"]["name"], "key": "username"},
                "password": {"name": "users", "key": "prometheus"},
            },
        )
        self.assertNotIn("basicAuth", coordinators)
        self.assertEqual(settings(values, "ottla.metrics.principals"), ["User:prometheus", None])
        self.assertIn("user_prometheus=", setting(values, "listener.name.clients.plain.sasl.jaas.config"))
        self.assertIn({"key": "prometheus", "path": "prometheus"}, pods(values)[0]["volumes"][0]["secret"]["items"])
        self.assertNotIn("prometheus", setting(values, "super.users"))
        self.assertEqual(pods(MONITORING), pods({}))

    def test_the_password_of_prometheus_is_encrypted_in_a_cluster_with_tls(self) -> None:
        for more, secret, name in [
            (MONITORING | AUTH, "tls", "broker"),
            (MONITORING | AUTH | console(tls={"secretName": "own"}), "own", "console"),
            ({"monitoring": {"enabled": True, "secretName": "scram"}}, "tls", "broker"),
        ]:
            values = DEDICATED | TLS | more
            endpoint = render(values, "ServiceMonitor")[0]["spec"]["endpoints"][0]
            self.assertEqual(endpoint["scheme"], "https")
            self.assertEqual(endpoint["tlsConfig"]["ca"]["secret"], {"name": secret, "key": "ca.crt"})
            self.assertRegex(endpoint["tlsConfig"]["serverName"], rf"^shop-{name}\.[^.]+\.svc$")
            self.assertEqual(settings(values, "ottla.http.listener"), ["https://0.0.0.0:9095", None])
            for probe in "startupProbe", "livenessProbe", "readinessProbe":
                schemes = [pod["containers"][0][probe]["httpGet"].get("scheme") for pod in pods(values)]
                self.assertEqual(schemes, ["HTTPS", None])

    def test_each_alert_links_to_its_runbook(self):
        def annotations(url):
            [rules] = render({"monitoring": {"enabled": True, "manualUrl": url}}, "PrometheusRule")
            return [it["annotations"] for group in rules["spec"]["groups"] for it in group["rules"] if "alert" in it]

        self.assertEqual([it for it in annotations("") if "runbook_url" in it], [])
        # `cargo xtask tidy` checks that the page and the heading in `runbook` exist.
        links = ["https://example.com/" + it["runbook"] for it in annotations("")]
        for url in "https://example.com/docs", "https://example.com/docs/":
            self.assertEqual([it["runbook_url"] for it in annotations(url)], links)

    def test_the_dashboard_is_installed_for_the_sidecar_without_the_prometheus_operator(self):
        def installed(**more):
            values = DEDICATED | {"monitoring": {"dashboard": {"enabled": True, **more}}}
            self.assertEqual(render(values), render(DEDICATED))
            [item] = render(values, "ConfigMap")
            return item["metadata"], json.loads(item["data"]["ottla.json"])

        metadata, dashboard = installed()
        self.assertEqual(dashboard, json.loads((DEPLOY / "monitoring/dashboard.json").read_text()))
        self.assertEqual((metadata["name"], metadata["labels"]["grafana_dashboard"]), ("shop-dashboard", "1"))
        metadata, _ = installed(namespace="grafana", labels={"grafana_dashboard": "true"})
        self.assertEqual((metadata["namespace"], metadata["labels"]["grafana_dashboard"]), ("grafana", "true"))

    def test_the_console_trusts_the_ca_of_the_brokers_however_it_is_enabled(self) -> None:
        listener = {"name": "KAFKA_OTTLA_CONSOLE_LISTENER", "value": "CLIENTS"}
        own = {"name": "KAFKA_OTTLA_CONSOLE_SSL_TRUSTSTORE_LOCATION", "value": "/own"}
        for values, location in [
            (TLS, None),
            (console(), None),
            (TLS | console(), "/etc/ottla/tls/ca.crt"),
            (TLS | {"settings": {"ottla.console.listener": "CLIENTS"}}, "/etc/ottla/tls/ca.crt"),
            (TLS | {"brokers": {"env": [listener]}}, "/etc/ottla/tls/ca.crt"),
            (TLS | {"brokers": {"env": [listener, own]}}, "/own"),
            (TLS | console() | {"settings": {"ottla.console.ssl.truststore.location": "/own"}}, "/own"),
        ]:
            self.assertEqual(setting(values, "ottla.console.ssl.truststore.location"), location)

    def test_the_console_gets_its_settings_and_secrets_and_the_coordinators_do_not(self) -> None:
        values = DEDICATED | sign_on(scopes=["openid", "groups"], audience="a$(b)", caSecretName="ca")
        values["console"] |= TLS | {"readOnly": True, "trustedProxies": ["10.0.0.0/8", "fd00::1"]}
        self.assertEqual(
            console_settings(values),
            {
                "HOSTS": "shop-console.$(POD_NAMESPACE).svc",
                "HTTP_LISTENER": "https://0.0.0.0:8080",
                "LISTENER": "CLIENTS",
                "OIDC_AUDIENCE": "a$$(b)",
                "OIDC_CLIENT_ID": "console",
                "OIDC_CLIENT_SECRET": "${dir:/etc/ottla/oidc:client-secret}",
                "OIDC_ISSUER_URL": "https://idp.example.com",
                "OIDC_SCOPES": "openid,groups",
                "OIDC_SSL_TRUSTSTORE_LOCATION": "/etc/ottla/oidc-ca/ca.crt",
                "READ_ONLY": "true",
                "SSL_TRUSTSTORE_LOCATION": "/etc/ottla/tls/ca.crt",
                "TRUSTED_PROXIES": "10.0.0.0/8,fd00::1",
                "URL": "https://tools.example.com/kafka/",
            },
        )
        self.assertEqual(setting(values, "ottla.http.ssl.keystore.location"), "/etc/ottla/console-tls")
        self.assertIn(
            "/etc/ottla/oidc-ca/ca.crt", setting(values, "listener.name.clients.oauthbearer.sasl.jaas.config")
        )
        brokers, coordinators = pods(values)
        secrets = {it["name"]: it["secret"]["secretName"] for it in brokers["volumes"][2:]}
        self.assertEqual(secrets, {"console-tls": "tls", "oidc": "ottla-oidc", "oidc-ca": "ca"})
        self.assertEqual(coordinators, pods(values | {"console": {}})[1])

    def test_settings_for_https_and_the_provider_need_no_tls_of_the_nodes(self) -> None:
        for key in "ottla.http.ssl.keystore.location", "ottla.console.oidc.ssl.truststore.location":
            self.assertEqual(setting({"settings": {key: "/own"}}, key), "/own")

    def test_the_ingress_has_the_host_and_path_of_the_url(self) -> None:
        for url, path in ("https://A.example", "/"), ("https://a.example:8443/b/c/", "/b/c"):
            [ingress] = render(console(url=url, ingress=ANONYMOUS | {"tlsSecretName": "s"}), "Ingress")
            [rule] = ingress["spec"]["rules"]
            self.assertEqual((rule["host"], rule["http"]["paths"][0]["path"]), ("a.example", path))
            self.assertEqual(ingress["spec"]["tls"], [{"hosts": ["a.example"], "secretName": "s"}])

    def test_a_visitor_stays_with_one_ready_broker(self) -> None:
        nginx = "nginx.ingress.kubernetes.io/"
        own = {nginx + "session-cookie-name": "own", "haproxy-ingress.github.io/affinity": ""}
        values = console(url=INGRESS["url"], ingress=ANONYMOUS | {"annotations": own})
        [_, service], [ingress] = render(values, "Service"), render(values, "Ingress")
        self.assertEqual(service["spec"]["sessionAffinity"], "ClientIP")
        self.assertNotIn("publishNotReadyAddresses", service["spec"])
        self.assertIn("traefik.ingress.kubernetes.io/service.sticky.cookie", service["metadata"]["annotations"])
        annotations = ingress["metadata"]["annotations"]
        self.assertEqual([annotations.get(key) for key in (nginx + "affinity", *own)], ["cookie", "own", None])
        self.assertIn("haproxy.org/cookie-persistence", annotations)

    def test_a_proxy_in_the_pod_cannot_be_bypassed(self) -> None:
        values = console(proxyPort=4180) | PROXY | policy()
        given = console_settings(values)
        self.assertEqual((given["HTTP_LISTENER"], given["TRUSTED_PROXIES"]), ("127.0.0.1:8080", "127.0.0.1"))
        self.assertEqual(render(values, "Service")[1]["spec"]["ports"][0]["targetPort"], 4180)
        self.assertEqual(render(values, "NetworkPolicy")[0]["spec"]["ingress"][-1]["ports"], [{"port": 4180}])

    def test_the_network_policy_opens_each_port_to_its_peers(self) -> None:
        def peers(values: dict[str, Any]) -> dict[int, object]:
            [item] = render(EVERYTHING | console() | values, "NetworkPolicy")
            release, *rules = item["spec"]["ingress"]
            self.assertEqual(release, {"from": [{"podSelector": {"matchLabels": item["metadata"]["labels"]}}]})
            return {port["port"]: rule.get("from") for rule in rules for port in rule["ports"]}

        self.assertEqual(peers(policy()), {it: [{"podSelector": {}}] for it in (8080, 8081, 9092, 9095)} | {9096: None})
        ports = {8080: "console", 8081: "clients", 9092: "clients", 9095: "metrics", 9096: "external"}
        lists = {name: [{"podSelector": {"matchLabels": {"app": name}}}] for name in ports.values()}
        self.assertEqual(peers(policy(**lists)), {port: lists[name] for port, name in ports.items()})

    def test_the_ingress_and_the_network_policy_restart_no_pod(self) -> None:
        without = {"console": SIGN_ON["console"] | {"ingress": {}}}
        self.assertEqual(pods(SIGN_ON), pods(SIGN_ON | without | policy(enabled=False)))

    def test_extra_containers_follow_that_of_the_node(self) -> None:
        first = [{"name": "first", "image": "a"}]
        brokers, coordinators = pods(PROXY | {"coordinators": {"dedicated": True, "initContainers": first}})
        self.assertEqual([it["name"] for it in brokers["containers"]], ["broker", "proxy"])
        self.assertEqual((len(coordinators["containers"]), coordinators["initContainers"]), (1, first))

    def test_only_extra_objects_in_strings_are_templates(self) -> None:
        def account(name: str) -> dict[str, Any]:
            return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}

        values = {"extraObjects": [account("{{ $value }}"), json.dumps(account("{{ .Release.Name }}"))]}
        self.assertEqual(render(values, "ServiceAccount"), [account("{{ $value }}"), account("shop")])

    def test_reused_values_may_have_only_the_switches_of_newer_sections(self) -> None:
        defaults = yaml.safe_load((CHART / "values.yaml").read_text())
        bare = {key: dict.fromkeys(defaults[key]) | {"enabled": True} for key in ("console", "networkPolicy")}
        self.assertEqual(helm(bare, "template"), helm(console() | policy(), "template"))

    def test_reused_values_of_the_release_lack_the_newer_keys(self):
        without = {
            "image": dict.fromkeys(["repository", "digest", "coordinator", "apply", "mirror", "tables"]),
            "apply": None,
            "tls": {"nodeSubjects": None},
            "auth": AUTH["auth"] | {"nodeUsers": None},
            "mirror": None,
            "tables": None,
            "monitoring": dict.fromkeys(["manualUrl", "dashboard", "user", "secretName"]),
            "brokers": {"initContainers": None, "extraContainers": None},
            "console": None,
            "networkPolicy": None,
            "extraObjects": None,
            "openshift": None,
            "fullnameOverride": None,
        }
        for values in {}, DEDICATED:
            self.assertEqual(render(values | without), render(values | AUTH))


if __name__ == "__main__":
    unittest.main()
