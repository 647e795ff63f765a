# Scheduler profiles, in Kubernetes' own vocabulary. A changed file takes effect between two
# scheduling cycles; a file with a mistake is refused with a warning, and what ran before goes on.
#
# A SchedulerProfile object, which `orlop plugin enable` writes, adds to the profile of its name. Where both
# name a plugin, this file wins.
#
# The default plugins are part of every profile, in this order, with these weights of scores:
#   SchedulingGates, PrioritySort, NodeUnschedulable, NodeName, TaintToleration (3), NodeAffinity (2),
#   NodePorts, NodeResourcesFit (1), VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone,
#   PodTopologySpread (2), InterPodAffinity (2), DynamicResources (2), DefaultPreemption,
#   NodeResourcesBalancedAllocation (1), ImageLocality (1), DefaultBinder, NodeDeclaredFeatures
# `plugins` enables more of them, changes weights, or disables some, at `multiPoint` or at single
# extension points (preEnqueue, queueSort, preFilter, filter, postFilter, preScore, score, reserve,
# permit, preBind, bind, postBind); `pluginConfig` holds arguments.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
podInitialBackoffSeconds: 1
podMaxBackoffSeconds: 10
profiles:
  - schedulerName: default-scheduler
    pluginConfig:
      - name: NodeResourcesFit
        args:
          scoringStrategy:
            type: LeastAllocated
            resources:
              - name: cpu
                weight: 1
              - name: memory
                weight: 1
      - name: NodeResourcesBalancedAllocation
        args:
          resources:
            - name: cpu
              weight: 1
            - name: memory
              weight: 1
