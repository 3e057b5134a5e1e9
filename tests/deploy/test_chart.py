"""The chart, rendered with Helm's own engine: what it says, what it refuses, and that Kubernetes takes it.

`cargo xtask chart` runs these. What a rendered chart does is tried by `chart_drill.py`.
"""

import base64
import copy
import json
import re
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml
from helm_python.chart import Chart, lint
from helm_python.errors import HelmError
from kubernetes_validate import ValidationError, validate

import readme
from rendering import CHART, NAMESPACE, RELEASE, ROOT, Rendered, value_sets, values_in, variables

KUBERNETES = ["1.29", "1.33", "1.37"]
NAME = f"{RELEASE}-rollcall"
DOMAIN = f"{NAME}-peers.{NAMESPACE}.svc.cluster.local"
# Kinds that Kubernetes does not know by itself: the keys that their operators read here.
FOREIGN = {
    "ServiceMonitor": {"selector": {"matchLabels"}, "endpoints": None},
    "PrometheusRule": {"groups": None},
    "Certificate": {"secretName": None, "issuerRef": {"name", "kind", "group"}, "usages": None, "dnsNames": None},
}
# Sections of their own within `auth`.
AUTHENTICATORS = {"jwt", "jwks", "http", "postgres", "x509", "device_secret"}


def port_names(ports, key="port"):
    return {port[key] for port in ports}


class Takes(unittest.TestCase):
    """What Helm and Kubernetes say of it."""

    def test_strict_lint_finds_nothing(self):
        for name, values in value_sets().items():
            for version in KUBERNETES:
                report = lint(str(CHART), values, strict=True, kube_version=f"v{version}.0")
                complaints = [m for m in report["messages"] if "icon is recommended" not in m["error"]]
                self.assertEqual(complaints + report["errors"], [], (name, version))

    def test_every_document_is_valid_for_three_versions_of_kubernetes(self):
        kinds = set()
        validated = []
        for name, values in value_sets().items():
            for document in Rendered(values).documents:
                kind = document["kind"]
                kinds.add(kind)
                if kind in FOREIGN:
                    allowed = FOREIGN[kind]
                    self.assertLessEqual(set(document["spec"]), set(allowed), (name, kind))
                    for key, inner in allowed.items():
                        if inner and key in document["spec"]:
                            self.assertLessEqual(set(document["spec"][key]), inner, (name, kind))
                    continue
                # Validation is slow, and most documents are the same for several sets of values.
                if document in validated:
                    continue
                validated.append(document)
                for version in KUBERNETES:
                    validate(copy.deepcopy(document), version, strict=True)
        self.assertGreaterEqual(kinds, {"StatefulSet", "Job", "Pod", "Service", "ConfigMap", "NetworkPolicy", *FOREIGN})

    def test_a_misspelt_field_would_be_noticed(self):
        document = Rendered().one("StatefulSet")
        document["spec"]["podManagmentPolicy"] = "Parallel"
        with self.assertRaises(ValidationError):
            validate(document, KUBERNETES[0], strict=True)

    def test_names_stay_within_what_dns_takes(self):
        longest = Rendered({"nameOverride": "n" * 45})
        for document in longest.documents:
            self.assertLessEqual(len(document["metadata"]["name"]), 63, document["kind"])
        # The pod's name is a label of it, with a number behind and a hash beside.
        self.assertLessEqual(len(longest.one("StatefulSet")["metadata"]["name"]), 52)


class Values(unittest.TestCase):
    """Values have a schema, and wrong ones are refused with a sentence."""

    def refused(self, values, sentence, upgrade=False):
        with self.assertRaises(HelmError) as caught:
            Rendered(values, upgrade)
        self.assertRegex(str(caught.exception), sentence)

    def test_the_schema_knows_every_value_and_no_more(self):
        schema = json.loads((CHART / "values.schema.json").read_text())

        def compare(schema, value, path):
            properties = schema.get("properties")
            if properties is None or not isinstance(value, dict) or path == ".config":
                return
            self.assertEqual(set(properties) - {"global"}, set(value), path)
            self.assertIs(schema["additionalProperties"], False, path)
            for key, inner in properties.items():
                if key in value:
                    compare(inner, value[key], f"{path}.{key}")

        compare(schema, yaml.safe_load((CHART / "values.yaml").read_text()), "")

    def test_further_settings_are_those_of_the_program_that_the_chart_does_not_set(self):
        schema = json.loads((CHART / "values.schema.json").read_text())["properties"]["config"]["properties"]
        known = tomllib.loads((ROOT / "rollcall.example.toml").read_text())
        # The example comments these out, because their defaults depend on the kind of session or on the node.
        known["limits"] |= {"client_queue_messages": 0, "client_queue_bytes": 0}
        known["limits"] |= {"retained_messages": 0, "retained_bytes": 0, "inbox_bytes": 0}
        environment = variables(Rendered().node(), {"metadata.name": ""})
        set_here = {name.removeprefix("ROLLCALL_").lower() for name in environment}
        refused = {"cluster": {"secret", "accepted_secrets", "tls"}, "node": {"zone", "profile", "stop_timeout_s"}}
        # These follow from the chart's own `integration` values.
        refused["integration"] = {"spool_bytes", "secrets_dir"}
        for section, keys in known.items():
            ours = {key for key in keys if f"{section}__{key}" in set_here} - {"log_format"}
            ours |= refused.get(section, set())
            if section == "listeners":
                ours |= {"mqtts", "wss", "quic", "https", "tls", "admin_tls"}
            wanted = set(keys) - ours | ({"bootstrap_policies", *AUTHENTICATORS} if section == "auth" else set())
            self.assertEqual(set(schema.get(section, {"properties": {}})["properties"]), wanted, section)

    def test_the_schema_knows_every_key_of_an_authenticator_but_its_secret_and_every_choice(self):
        schema = json.loads((CHART / "values.schema.json").read_text())["properties"]["config"]["properties"]
        page = (ROOT / "docs" / "reference" / "configuration.md").read_text()
        keys = dict(re.findall(r"^\| `([\w.]+)` \| .*? \| (.*) \|$", page, re.M))
        for name in AUTHENTICATORS:
            known = {path.rsplit(".", 1)[1] for path in keys if path.startswith(f"auth.{name}.")}
            self.assertGreater(len(known), 1, name)
            accepted = set(schema["auth"]["properties"][name]["properties"])
            self.assertEqual(accepted, known - {"secret", "password"}, name)
        compared = 0
        for path, meaning in keys.items():
            place = {"properties": schema}
            for part in path.split("."):
                place = place.get("properties", {}).get(part, {})
            words = re.search(r" One of ((?:`\w*`(?:, )?)+)\.", meaning)
            if place:
                self.assertEqual(place.get("enum", []), re.findall(r"`(\w*)`", words[1]) if words else [], path)
                compared += bool(words)
        self.assertGreater(compared, 8)

    def test_authenticators_reach_the_nodes_as_settings_and_files(self):
        rendered = Rendered(values_in("everything"))
        fields = {"metadata.name": "", "metadata.labels['topology.kubernetes.io/zone']": ""}
        environment = variables(rendered.node(), fields)
        self.assertEqual(environment["ROLLCALL_AUTH__JWT__CLAIMS"], '["aud=fleet", "sub=${Username}"]')
        self.assertEqual(environment["ROLLCALL_AUTH__JWT__LEEWAY_S"], "30")
        file = environment["ROLLCALL_AUTH__JWT__SECRET_FILE"]
        self.assertIn(file.rsplit("/", 1)[0], [mount["mountPath"] for mount in rendered.node()["volumeMounts"]])
        self.refused({"config": {"auth": {"jwt": {"secret": "in plain sight"}}}}, "secret")
        self.refused({"config": {"auth": {"postgres": {"password": "in plain sight"}}}}, "password")
        self.refused({"config": {"auth": {"jwt": {"algoritm": "hmac"}}}}, "algoritm")

    def test_wrong_values_are_refused(self):
        self.refused({"listeners": {"quic": True}}, "tls.enabled")
        self.refused({"replicas": 0}, "replicas")
        self.refused({"replica": 3}, "replica")
        self.refused({"config": {"limits": {"message_per_second": 1}}}, "message_per_second")
        self.refused({"config": {"node": {"name": "x"}}}, "node")
        self.refused({"config": {"limits": {"client_filters": "many"}}}, "client_filters")
        self.refused({"persistence": {"whenScaled": "Keep"}}, "whenScaled")
        self.refused({"users": [{"username": "a:b"}]}, "username")
        self.refused({"fullnameOverride": "Upper"}, "fullnameOverride")

    def test_values_that_do_not_fit_together_are_refused(self):
        self.refused({"replicas": 1}, "set bootstrapNodes to 1")
        self.refused({"tls": {"enabled": True}}, "set tls.secretName")
        self.refused({"tls": {"enabled": True, "certManager": True}}, "set certManager.issuerRef.name")
        self.refused({"tls": {"only": True}}, "tls.only")
        self.refused({"cluster": {"tls": {"enabled": True}}}, "set cluster.tls.secretName")
        self.refused({"users": [{"username": "admin"}]}, "created by the chart")
        self.refused({"secrets": {"existingSecret": "s"}, "users": [{"username": "a"}]}, "needs an existingSecret")

    def test_the_page_about_the_values_is_made_from_them(self):
        self.assertEqual(readme.PAGE.read_text(), readme.page(), "run python3 tests/deploy/readme.py")
        self.assertEqual(readme.SECTIONS.read_text(), readme.sections(), "run python3 tests/deploy/readme.py")

    def test_a_section_that_is_left_empty_has_its_defaults(self):
        def paths(values, above=()):
            for key, value in values.items():
                if isinstance(value, dict):
                    yield (*above, key)
                    yield from paths(value, (*above, key))

        found = [*paths(yaml.safe_load(readme.SECTIONS.read_text())), ("config", "limits")]
        def documents(values=None):
            # Passwords are made anew each time.
            return [document for document in Rendered(values).documents if document["kind"] != "Secret"]

        usual = documents()
        for path in found:
            values = None
            for key in reversed(path):
                values = {key: values}
            self.assertEqual(documents(values), usual, path)
        self.assertGreater(len(found), 15)

    def test_a_service_has_an_external_traffic_policy_where_it_is_reached_from_outside(self):
        def policy(**service):
            spec = Rendered({"service": {"mqtt": service}}).one("Service", f"{NAME}-mqtt")["spec"]
            return spec.get("externalTrafficPolicy")

        self.assertIsNone(policy(externalTrafficPolicy="Local"))
        self.assertEqual(policy(type="LoadBalancer"), "Local")
        self.assertEqual(policy(type="LoadBalancer", externalTrafficPolicy="Cluster"), "Cluster")
        self.assertEqual(policy(type="NodePort"), "Cluster")

    def test_the_versions_are_those_of_the_program(self):
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        self.assertEqual(yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"], version)


class Pods(unittest.TestCase):
    """What a node's pod is."""

    def test_pods_start_side_by_side_and_find_each_other_before_they_are_ready(self):
        # Restarted together, none waits for another one; members are names, not addresses.
        rendered = Rendered()
        stateful_set = rendered.one("StatefulSet")
        self.assertEqual(stateful_set["spec"]["podManagementPolicy"], "Parallel")
        peers = rendered.one("Service", stateful_set["spec"]["serviceName"])
        self.assertEqual(peers["spec"]["clusterIP"], "None")
        self.assertIs(peers["spec"]["publishNotReadyAddresses"], True)
        self.assertLessEqual(
            peers["spec"]["selector"].items(), stateful_set["spec"]["template"]["metadata"]["labels"].items()
        )
        environment = variables(rendered.node(), {"metadata.name": f"{NAME}-1"})
        self.assertEqual(environment["ROLLCALL_NODE__NAME"], f"{NAME}-1")
        self.assertEqual(environment["ROLLCALL_NODE__ADVERTISE_HOST"], f"{NAME}-1.{DOMAIN}")
        seeds = [f"{NAME}-{ordinal}.{DOMAIN}:7400" for ordinal in range(3)]
        self.assertEqual(environment["ROLLCALL_CLUSTER__SEEDS"].split(","), seeds)

    def test_scaling_restarts_nobody_and_founds_nothing(self):
        # Who founds is said once, at the installation, and does not follow the number of replicas.
        three, five, two = Rendered(), Rendered(values_in("five")), Rendered({"replicas": 2}, upgrade=True)
        for other in (five, two):
            self.assertEqual(three.one("StatefulSet")["spec"]["template"], other.one("StatefulSet")["spec"]["template"])
        self.assertEqual(five.one("StatefulSet")["spec"]["replicas"], 5)

    def test_few_bootstrap_nodes_grow_with_the_replicas_up_to_three(self) -> None:
        for bootstrap_nodes, replicas, expected in (1, 1, 1), (1, 2, 2), (1, 3, 3), (2, 3, 3), (1, 5, 3), (5, 7, 5):
            node = Rendered({"replicas": replicas, "cluster": {"bootstrapNodes": bootstrap_nodes}}, upgrade=True).node()
            environment = {variable["name"]: variable.get("value") for variable in node["env"]}
            self.assertEqual(environment["ROLLCALL_CLUSTER__EXPECT_NODES"], str(expected))
            self.assertEqual(len(environment["ROLLCALL_CLUSTER__SEEDS"].split(",")), expected)
            self.assertEqual(environment["ROLLCALL_SHARED_SEEDS"], "true")

    def test_scaling_beyond_three_with_few_bootstrap_nodes_restarts_no_pod(self) -> None:
        for bootstrap_nodes in (1, 2):
            values = [{"replicas": count, "cluster": {"bootstrapNodes": bootstrap_nodes}} for count in (3, 5)]
            three, five = (Rendered(one, upgrade=True).node() for one in values)
            self.assertEqual(three, five)

    def test_alive_is_not_ready(self):
        # A lost quorum must not restart anybody.
        node = Rendered().node()
        self.assertEqual(node["livenessProbe"]["httpGet"]["path"], "/healthz")
        self.assertEqual(node["startupProbe"]["httpGet"]["path"], "/healthz")
        self.assertEqual(node["readinessProbe"]["httpGet"]["path"], "/readyz")

    def test_a_pod_that_stops_is_taken_out_of_the_services_and_then_drains(self):
        # Stopping drains; it never leaves and never deletes.
        pod, node = Rendered().pod(), Rendered().node()
        delay = int(node["lifecycle"]["preStop"]["exec"]["command"][1])
        self.assertEqual(node["lifecycle"]["preStop"]["exec"]["command"][0], "sleep")
        self.assertGreaterEqual(pod["terminationGracePeriodSeconds"], delay + 30)
        self.assertNotIn("leave", json.dumps(pod))

    def test_containers_run_without_rights(self):
        for values in value_sets().values():
            rendered = Rendered(values)
            hooks = [job["spec"]["template"] for job in rendered.all("Job")] + rendered.all("Pod")
            for pod in [rendered.pod(), *(hook["spec"] for hook in hooks)]:
                self.assertIs(pod["securityContext"]["runAsNonRoot"], True)
                self.assertIs(pod["automountServiceAccountToken"], False)
                for container in pod["containers"]:
                    context = container["securityContext"]
                    self.assertIs(context["readOnlyRootFilesystem"], True)
                    self.assertIs(context["allowPrivilegeEscalation"], False)
                    self.assertEqual(context["capabilities"]["drop"], ["ALL"])

    def test_nodes_are_spread_and_one_at_a_time_is_evicted(self):
        rendered = Rendered()
        self.assertEqual(rendered.one("PodDisruptionBudget")["spec"]["maxUnavailable"], 1)
        labels = rendered.one("StatefulSet")["spec"]["template"]["metadata"]["labels"]
        term = rendered.pod()["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"][0]
        spread = rendered.pod()["topologySpreadConstraints"][0]
        budget = rendered.one("PodDisruptionBudget")["spec"]
        for selected in (term["podAffinityTerm"], spread, budget):
            selector = selected.get("labelSelector", selected.get("selector"))["matchLabels"]
            self.assertLessEqual(selector.items(), labels.items())
        strict = Rendered(values_in("everything")).pod()["affinity"]["podAntiAffinity"]
        self.assertIn("requiredDuringSchedulingIgnoredDuringExecution", strict)

    def test_settings_come_as_the_program_reads_them(self):
        environment = variables(
            Rendered(values_in("everything")).node(),
            {"metadata.name": "presence-0", "metadata.labels['topology.kubernetes.io/zone']": "z1"},
        )
        self.assertEqual(environment["ROLLCALL_LIMITS__MESSAGES_PER_SECOND"], "2000000")
        self.assertEqual(environment["ROLLCALL_LISTENERS__PROXY_PROTOCOL"], "true")
        self.assertEqual(environment["ROLLCALL_NODE__ZONE"], "z1")
        policies = tomllib.loads(f"value = {environment['ROLLCALL_AUTH__BOOTSTRAP_POLICIES']}")["value"]
        self.assertEqual(policies[0]["resources"], ["fleet/*", 'say "hi" <all>'])
        self.assertEqual(policies[0]["qos"], [0, 1])

    def test_ports_have_listeners_and_services_have_ports(self):
        for name, values in value_sets().items():
            rendered = Rendered(values)
            node = rendered.node()
            fields = {"metadata.name": "n", "metadata.labels['topology.kubernetes.io/zone']": ""}
            listeners = {
                key.removeprefix("ROLLCALL_LISTENERS__").lower(): int(value.rsplit(":", 1)[1])
                for key, value in variables(node, fields).items()
                if re.fullmatch(r"ROLLCALL_LISTENERS__[A-Z]+", key)
            }
            self.assertEqual(listeners, {port["name"]: port["containerPort"] for port in node["ports"]}, name)
            for service in rendered.all("Service"):
                for port in service["spec"]["ports"]:
                    self.assertEqual(port["port"], listeners[port["targetPort"]], (name, service["metadata"]["name"]))

    def test_files_that_settings_name_are_mounted(self):
        for name in ("everything", "existing-secrets", "devices"):
            rendered = Rendered(values_in(name))
            fields = {"metadata.name": "n", "metadata.labels['topology.kubernetes.io/zone']": ""}
            mounts = {m["mountPath"]: m["name"] for m in rendered.node()["volumeMounts"]}
            volumes = {volume["name"]: volume for volume in rendered.pod()["volumes"]}
            for key, path in variables(rendered.node(), fields).items():
                if not key.endswith("_FILE"):
                    continue
                folder, file = path.rsplit("/", 1)
                volume = volumes[mounts[folder]]
                if "projected" in volume:
                    items = [item["path"] for s in volume["projected"]["sources"] for item in s["secret"]["items"]]
                    self.assertIn(file, items, (name, key))


class Secrets(unittest.TestCase):
    """The cluster's secret and the passwords."""

    def test_what_is_not_given_is_made_and_kept(self):
        secret = Rendered(values_in("everything")).one("Secret")
        self.assertEqual(secret["metadata"]["annotations"]["helm.sh/resource-policy"], "keep")
        data = {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
        self.assertRegex(data["cluster-secret"], "^[A-Za-z0-9]{48}$")
        self.assertRegex(data["admin-password"], "^[A-Za-z0-9]{24}$")
        self.assertRegex(data["user-backend"], "^[A-Za-z0-9]{24}$")
        self.assertEqual(data["user-devices"], "a-password-of-theirs")
        self.assertNotIn("user-fleet", data)
        self.assertIn('lookup "v1" "Secret"', (CHART / "templates" / "secret.yaml").read_text())

    def test_no_secret_is_made_beside_an_existing_one_and_none_stands_in_a_variable_of_a_node(self):
        rendered = Rendered(values_in("existing-secrets"))
        self.assertEqual(rendered.all("Secret"), [])
        for values in value_sets().values():
            self.assertNotIn("secretKeyRef", json.dumps(Rendered(values).node()))


class Integration(unittest.TestCase):
    """The spool size and the secrets of sinks."""

    def environment(self, values):
        return variables(Rendered(values).node(), {"metadata.name": ""})

    def spool_bytes(self, size, volume="8Gi", **values):
        values = {"integration": {"spoolSize": size}, "persistence": {"size": volume}} | values
        return int(self.environment(values)["ROLLCALL_INTEGRATION__SPOOL_BYTES"])

    def test_no_key_that_an_older_image_rejects_is_set_without_a_spool_size(self):
        usual = self.environment({})
        self.assertEqual([name for name in usual if "INTEGRATION" in name], [])
        self.assertEqual(self.environment({"integration": {"existingSecret": "sinks"}}), usual)
        # `--reuse-values` passes none of the new values.
        self.assertEqual(self.environment({"integration": None, "persistence": {"expandedSize": None}}), usual)

    def test_a_spool_size_changes_no_other_setting(self):
        added = {"ROLLCALL_INTEGRATION__SPOOL_BYTES": str(1 << 30)}
        self.assertEqual(self.environment({"integration": {"spoolSize": "1Gi"}}), self.environment({}) | added)

    def test_sizes_are_kubernetes_quantities(self):
        for size, expected in (("1.5Gi", 3 << 29), ("500M", 500_000_000), ("2048Ki", 2 << 20), ("1Ti", 1 << 40)):
            self.assertEqual(self.spool_bytes(size, "2T"), expected, size)
        for size in ("big", "-1Gi", "1GB", "1024", 1024, "0Gi"):
            with self.assertRaisesRegex(HelmError, "spoolSize"):
                self.spool_bytes(size)

    def test_the_largest_size_that_fits_is_accepted_and_the_next_is_rejected(self):
        def inboxes(limit):
            return {"config": {"limits": {"inbox_bytes": limit}}}

        variable = {"name": "ROLLCALL_LIMITS__INBOX_BYTES", "value": str(6 << 30)}
        for volume, values, max_mib in (
            ("1Gi", {}, 128),
            ("8Gi", {}, 1024),
            ("16Gi", {}, 2048),
            ("20Gi", {}, 3072),
            ("24Gi", {}, 6144),
            ("100Gi", {}, 63 << 10),
            ("8Gi", inboxes(1 << 20), 3072),
            ("24Gi", inboxes(0), 6144),
            ("32Gi", inboxes(1 << 30) | {"extraEnv": [variable]}, 6144),
            ("8Gi", {"persistence": {"expandedSize": "24Gi"}}, 6144),
        ):
            self.assertEqual(self.spool_bytes(f"{max_mib}Mi", volume, **values), max_mib << 20)
            with self.assertRaisesRegex(HelmError, f"at most {max_mib}Mi fit"):
                self.spool_bytes(f"{max_mib + 1}Mi", volume, **values)
        with self.assertRaisesRegex(HelmError, "at most 0Mi fit"):
            self.spool_bytes("1Mi", **inboxes(4 << 30))
        with self.assertRaisesRegex(HelmError, "at most 1024Mi fit"):
            self.spool_bytes("100Ei")

    def test_an_expanded_size_reaches_the_nodes_but_not_the_immutable_claim_template(self):
        values = {"persistence": {"expandedSize": "24Gi"}}
        self.assertEqual(self.environment(values)["ROLLCALL_VOLUME_SIZE"], "24Gi")
        claims = [Rendered(one).one("StatefulSet")["spec"]["volumeClaimTemplates"] for one in (values, {})]
        self.assertEqual(*claims)
        with self.assertRaisesRegex(HelmError, "less than persistence.size"):
            Rendered({"persistence": {"expandedSize": "8G"}})

    def test_the_whole_secret_is_mounted_at_the_default_directory(self):
        source = (ROOT / "crates/node/config/src/sections/integration.rs").read_text()
        directory = re.search(r'secrets_dir: "([^"]+)"', source)[1]
        rendered = Rendered({"integration": {"existingSecret": "sinks"}})
        mount = {"name": "integration-secrets", "mountPath": directory, "readOnly": True}
        self.assertIn(mount, rendered.node()["volumeMounts"])
        secret = {"secretName": "sinks", "optional": False, "defaultMode": 0o440}
        self.assertIn({"name": mount["name"], "secret": secret}, rendered.pod()["volumes"])
        self.assertNotIn(mount["name"], json.dumps(Rendered().pod()))

    def test_the_network_policy_does_not_block_connections_to_sinks(self):
        self.assertEqual(Rendered().one("NetworkPolicy")["spec"]["policyTypes"], ["Ingress"])


class Doors(unittest.TestCase):
    """Who reaches what."""

    def test_only_nodes_reach_the_ports_between_nodes(self):
        policy = Rendered().one("NetworkPolicy")["spec"]
        for rule in policy["ingress"]:
            if "mesh" in port_names(rule["ports"]):
                self.assertEqual(len(rule["from"]), 1)
                labels = rule["from"][0]["podSelector"]["matchLabels"]
                self.assertEqual(labels["app.kubernetes.io/component"], "node")
            elif "from" not in rule:
                self.assertEqual(port_names(rule["ports"]), {"mqtt", "ws", "http"})

    def test_with_tls_only_nothing_else_is_open_to_clients(self):
        rendered = Rendered(values_in("everything"))
        open_ports = set()
        for name in ("presence-mqtt", "presence-http"):
            open_ports |= port_names(rendered.one("Service", name)["spec"]["ports"], "name")
        self.assertEqual(open_ports, {"mqtts", "wss", "quic", "https"})
        clients = rendered.one("NetworkPolicy")["spec"]["ingress"][-1]
        self.assertEqual(port_names(clients["ports"]), {"mqtts", "wss", "quic", "https"})
        self.assertEqual(clients["from"], [{"ipBlock": {"cidr": "10.0.0.0/8"}}])

    def test_every_server_certificate_requires_the_client_ca(self) -> None:
        environment = variables(Rendered(values_in("devices")).node(), {"metadata.name": ""})
        for index in range(3):
            self.assertIn(f"ROLLCALL_LISTENERS__TLS__{index}__CLIENT_CA_FILE", environment)
        self.assertEqual(environment["ROLLCALL_LISTENERS__TLS__2__SERVER_NAMES"], '["legacy.example.org"]')

    def test_the_test_pod_is_omitted_only_if_its_listener_requires_a_proxy_header(self) -> None:
        for listener, pods in (("mqtt", 0), ("mqtts", 1)):
            rendered = Rendered({"config": {"listeners": {"proxy_protocol_listeners": [listener]}}})
            self.assertEqual(len(rendered.all("Pod")), pods)

    def test_quic_is_udp_everywhere(self):
        rendered = Rendered(values_in("everything"))
        service, policy = rendered.one("Service", "presence-mqtt")["spec"], rendered.one("NetworkPolicy")["spec"]
        ports = [*rendered.node()["ports"], *service["ports"], *policy["ingress"][-1]["ports"]]
        self.assertEqual([port["protocol"] for port in ports if "quic" in port.values()], ["UDP"] * 3)

    def test_certificates_name_what_is_dialled(self):
        rendered = Rendered(values_in("everything"))
        mesh = rendered.one("Certificate", "presence-mesh-tls")["spec"]["dnsNames"]
        self.assertEqual(mesh, [f"*.presence-peers.{NAMESPACE}.svc.cluster.local"])
        clients = rendered.one("Certificate", "presence-tls")["spec"]["dnsNames"]
        self.assertIn(f"presence-mqtt.{NAMESPACE}.svc", clients)
        self.assertIn("mqtt.example.org", clients)


class Leaving(unittest.TestCase):
    """Shrinking is a step of its own, before anything is changed, with a check."""

    def test_the_job_runs_before_every_upgrade_and_rollback_and_knows_how_many_stay(self):
        job = Rendered({"replicas": 3}, upgrade=True).job("leave")
        self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade,pre-rollback")
        self.assertGreater(
            job["spec"]["activeDeadlineSeconds"],
            int(variables(Rendered().leave(), secrets={NAME: {"admin-password": ""}})["WAIT_SECONDS"]),
        )
        environment = variables(Rendered({"replicas": 4}).leave(), secrets={NAME: {"admin-password": "p"}})
        self.assertEqual(environment["REPLICAS"], "4")
        self.assertEqual(environment["PREFIX"], NAME)
        self.assertEqual(environment["ROLLCALL_ADMIN_URL"], f"http://{NAME}-admin.{NAMESPACE}.svc.cluster.local:8081")

    def test_claims_outlive_pods_unless_asked_otherwise(self):
        kept = Rendered().one("StatefulSet")["spec"]["persistentVolumeClaimRetentionPolicy"]
        self.assertEqual(kept, {"whenDeleted": "Retain", "whenScaled": "Retain"})
        gone = Rendered(values_in("everything")).one("StatefulSet")["spec"]["persistentVolumeClaimRetentionPolicy"]
        self.assertEqual(gone, {"whenDeleted": "Retain", "whenScaled": "Delete"})

    def test_nothing_scales_by_itself(self):
        for values in value_sets().values():
            self.assertEqual(Rendered(values).all("HorizontalPodAutoscaler"), [])

    def test_the_notes_warn_of_what_survives_nothing(self):
        # Two nodes survive no failure.
        self.assertIn("WARNING: 2 node(s) cannot tolerate a failure", Rendered({"replicas": 2}, upgrade=True).notes)
        self.assertNotIn("WARNING", Rendered().notes)
        self.assertIn("kubectl scale", Rendered().notes)


class Preflight(unittest.TestCase):
    """An upgrade that cannot work fails early, and has changed nothing."""

    def test_image_and_settings_are_tried_before_anybody_leaves(self):
        jobs = Rendered(upgrade=True).all("Job")
        jobs.sort(key=lambda job: int(job["metadata"]["annotations"]["helm.sh/hook-weight"]))
        names = [job["metadata"]["name"].removeprefix(f"{NAME}-") for job in jobs]
        self.assertEqual(names, ["pull-image", "check-release", "check-settings", "leave"])
        self.assertEqual(len(Rendered({"preflight": {"enabled": False}}, upgrade=True).all("Job")), 1)

    def test_the_settings_are_those_of_a_node_without_what_the_upgrade_makes(self):
        def checking(rendered):
            return rendered.job("check-settings")["spec"]["template"]["spec"]

        plain = Rendered(values_in("existing-secrets"))
        self.assertEqual(checking(plain)["containers"][0]["env"], plain.node()["env"])
        made = Rendered(values_in("everything"))
        for later in ("user-backend", "LISTENERS__MQTTS", "CLUSTER__TLS"):
            self.assertIn(later, json.dumps(made.pod()))
            self.assertNotIn(later, json.dumps(checking(made)))


class Checking(unittest.TestCase):
    """`helm test` connects, publishes and asks on every pod."""

    def test_every_pod_is_checked(self):
        for name, values in (("default", {}), ("five", values_in("five"))):
            rendered = Rendered(values)
            check = rendered.one("Pod")
            self.assertEqual(check["metadata"]["annotations"]["helm.sh/hook"], "test", name)
            hosts = variables(check["spec"]["containers"][0], secrets={NAME: {"admin-password": ""}})["HOSTS"].split()
            replicas = rendered.one("StatefulSet")["spec"]["replicas"]
            self.assertEqual(hosts, [f"{NAME}-{ordinal}.{DOMAIN}" for ordinal in range(replicas)])


class Packaging(unittest.TestCase):
    def test_the_chart_can_be_packed_and_read_again(self):
        with tempfile.TemporaryDirectory() as folder:
            packed = Chart.load(str(CHART)).save(folder)
            self.assertEqual(Chart.load_archive(Path(packed).read_bytes()).name, "rollcall")


if __name__ == "__main__":
    unittest.main()
