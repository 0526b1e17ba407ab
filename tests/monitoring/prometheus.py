"""A real Prometheus with the packaged rules. All clusters share one job, so the rules have to tell them apart."""

import json
import math
import re
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse

from common import RULES, dashboard_queries, dashboard_variables
from harness import Failed, http, until
from hosts import READ_TOKEN, WORK

ADDRESS = "127.0.0.1:9090"


class Prometheus:
    def __init__(self, hosts):
        job = {
            "job_name": "quorate",
            "scrape_interval": "5s",
            "authorization": {"credentials_file": str(READ_TOKEN)},
            "static_configs": [{"targets": [f"{host.address}:8379" for host in hosts]}],
        }
        config = WORK / "prometheus.yml"
        itself = {"job_name": "prometheus", "scrape_interval": "15s", "static_configs": [{"targets": [ADDRESS]}]}
        config.write_text(json.dumps({"rule_files": [str(RULES)], "scrape_configs": [job, itself]}))
        storage = tempfile.mkdtemp(prefix="tsdb-", dir=WORK)
        flags = [f"--config.file={config}", f"--storage.tsdb.path={storage}", f"--web.listen-address={ADDRESS}"]
        self.started = time.time()
        self.process = subprocess.Popen(["prometheus", *flags, "--log.level=warn"])
        scraped = 'quorate:node:info{node_id!=""}'
        until("a scrape of all nodes", lambda: len(self.labels(scraped)) == len(hosts), retry=(OSError, Failed))

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def get(self, path, parameters):
        url = f"http://{ADDRESS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            return http(url)["data"]
        except urllib.error.HTTPError as error:
            raise Failed(f"{parameters}: {error.read().decode()}") from error

    def labels(self, query):
        return [series["metric"] for series in self.get("query", {"query": query})["result"]]

    def cluster_of(self, host):
        return self.labels(f'quorate_node_info{{instance="{host.address}:8379"}}')[0]["cluster_id"]

    def alerts(self, cluster_id, ever=False):
        """Returns the finding and the node of each alert that fires now, or that has ever fired."""
        selector = f'ALERTS{{alertstate="firing", cluster_id="{cluster_id}"}}'
        alerts = self.labels(f"count_over_time({selector}[1d])" if ever else selector)
        return {(alert["finding"], int(alert["node_id"]) if "node_id" in alert else None) for alert in alerts}

    def check_rules_evaluate(self):
        if not self.labels("sum(prometheus_rule_evaluation_failures_total) == 0"):
            raise Failed("a rule has failed to evaluate; see Prometheus' warnings")

    def dashboard_queries(self, cluster_id):
        """Returns the dashboard's queries, with the variables as Grafana fills them for this cluster."""
        values = {"__rate_interval": "1m"}

        def fill(query):
            return re.sub(r"\$(\w+)", lambda name: values[name[1]], query)

        for name, query in dashboard_variables().items():
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", fill(query)).groups()
            choices = self.get(f"label/{label}/values", {"match[]": selector})
            if not choices or (name == "cluster" and cluster_id not in choices):
                raise Failed(f"the dashboard's variable {name} offers {choices}")
            values[name] = cluster_id if name == "cluster" else "|".join(choices)
        if values["instance"].count("|") != 2:
            raise Failed(f"the dashboard selects other nodes than the cluster's three: {values['instance']}")
        return [(title, fill(query)) for title, query in dashboard_queries()]

    def has_data(self, query):
        series = self.get("query_range", {"query": query, "start": self.started, "end": time.time(), "step": 15})
        return any(math.isfinite(float(value)) for one in series["result"] for _, value in one["values"])
