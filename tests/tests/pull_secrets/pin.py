"""Adds the digest to the images of new pods and Deployments."""

from orlop import Plugin, containers, kinds

plugin = Plugin()


@plugin.mutate(kinds.Pod, kinds.Deployment, operations=["CREATE"], images=True)
def pin(workload, ctx):
    for container in containers(workload):
        if "@" not in container["image"]:
            container["image"] += "@" + ctx.image(container["image"]).digest
