"""What is made from the chart's values: its README, with every key, its default and the line that stands above it; and
the defaults of whole sections, which templates cannot read from the values themselves.

Run it to write both; `test_chart.py` compares.
"""

import json
import re

import yaml

from rendering import CHART

PAGE = CHART / "README.md"
SECTIONS = CHART / "files" / "sections.yaml"

HEAD = """# Rollcall Helm chart

This chart runs a [Rollcall](../../README.md) cluster as a StatefulSet. See the guides:
[deploy](../../docs/operating/deploy.md), [scale](../../docs/operating/scale.md),
[upgrade](../../docs/operating/upgrade.md), [monitor](../../docs/operating/monitor.md).

```sh
helm install rollcall helm/rollcall --set image.repository=registry.example/rollcall
kubectl rollout status statefulset/rollcall
helm test rollcall
```

## Values

This table is generated from `values.yaml`, and a test checks that it is up to date.

| key | default | description |
|---|---|---|
"""


def rows(text):
    """Key, default and description of each value, in the file's order."""
    defaults = yaml.safe_load(text)
    path, described, found = [], None, []
    for number, line in enumerate(text.splitlines(), 1):
        comment = re.match(r"\s*# -- (.*)", line)
        key = re.match(r"(\s*)([A-Za-z]\w*):", line)
        if comment:
            described = comment[1]
        elif key:
            depth = len(key[1]) // 2
            path = [*path[:depth], key[2]]
            if described is not None:
                value = defaults
                for part in path:
                    value = value[part]
                found.append((".".join(path), value, described))
            elif not any(path[: len(known.split("."))] == known.split(".") for known, _, _ in found):
                # A section needs no description; a value does.
                value = defaults
                for part in path:
                    value = value[part]
                if not isinstance(value, dict) or not value:
                    raise AssertionError(f"values.yaml:{number}: {'.'.join(path)} has no description")
            described = None
    return found


def page():
    """The page as it must be."""
    text = (CHART / "values.yaml").read_text()
    lines = [
        f"| `{key}` | `{json.dumps(value, ensure_ascii=False)}` | {described} |" for key, value, described in rows(text)
    ]
    return HEAD + "\n".join(lines) + "\n"


def sections():
    """The defaults of every section with keys of its own: what may hold anything is left as it is."""
    schema = json.loads((CHART / "values.schema.json").read_text())

    def kept(values, schema):
        inner = {key: (value, schema["properties"][key]) for key, value in values.items()}
        return {
            key: kept(value, its) if isinstance(value, dict) and value else value
            for key, (value, its) in inner.items()
            if not isinstance(value, dict) or "properties" in its
        }

    made = kept(yaml.safe_load((CHART / "values.yaml").read_text()), schema)
    only = {key: value for key, value in made.items() if isinstance(value, dict)}
    return "# Generated from values.yaml by tests/deploy/readme.py.\n" + yaml.safe_dump(only, sort_keys=False)


if __name__ == "__main__":
    PAGE.write_text(page())
    SECTIONS.write_text(sections())
