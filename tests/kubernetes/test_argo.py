"""The drill orders the chart's hooks as Argo CD does."""

import unittest

import yaml

import argo
from gitops import VALUES
from rendering import Rendered


class Order(unittest.TestCase):
    def test_upgrade_hooks_run_by_weight_around_the_resources_and_the_test_is_ignored(self) -> None:
        plan = argo.plan(yaml.safe_dump_all(Rendered(VALUES | {"fullnameOverride": "r"}).documents))
        self.assertEqual(
            [hook.name for hook in plan.pre_sync], ["r-pull-image", "r-check-release", "r-check-settings", "r-leave"]
        )
        self.assertEqual([hook.name for hook in plan.post_sync], ["r-apply"])
        kinds = {yaml.safe_load(document)["kind"] for document in plan.resources}
        self.assertEqual(kinds & {"StatefulSet", "Pod"}, {"StatefulSet"})
