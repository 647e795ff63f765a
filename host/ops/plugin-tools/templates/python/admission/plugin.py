"""Adds the label `{{name}}` to pods that lack it, and denies pods whose label is empty."""

from dataclasses import dataclass

from orlop import AdmissionContext, Object, Plugin, kinds

LABEL = "{{name}}"


@dataclass
class Settings:
    default: str = "nobody"


plugin = Plugin(config=Settings)


@plugin.mutate(kinds.Pod)
def add_label(pod: Object, ctx: AdmissionContext) -> None:
    pod.labels.setdefault(LABEL, plugin.config.default)


@plugin.validate(kinds.Pod)
def check_label(pod: Object, ctx: AdmissionContext) -> None:
    if pod.labels.get(LABEL) == "":
        ctx.deny(f"the label {LABEL} must not be empty")
