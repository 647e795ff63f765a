# Scheduler profiles, in the format of KubeSchedulerConfiguration. A change takes effect between two scheduling
# cycles. An invalid file is rejected with a warning, and the previous version stays in effect.
#
# A SchedulerProfile object, which `orlop plugin enable` writes, extends the profile of the same name. If both
# configure a plugin, this file takes precedence.
#
# Every profile starts with the default plugins, in this order and with these score weights:
#   SchedulingGates, PrioritySort, NodeUnschedulable, NodeName, TaintToleration (3), NodeAffinity (2),
#   NodePorts, NodeResourcesFit (1), VolumeRestrictions, NodeVolumeLimits, VolumeBinding, VolumeZone,
#   PodTopologySpread (2), InterPodAffinity (2), DynamicResources (2), DefaultPreemption,
#   NodeResourcesBalancedAllocation (1), ImageLocality (1), DefaultBinder, NodeDeclaredFeatures,
#   NodeDiskPressure (1000000)
# `plugins` enables more plugins, changes weights or disables plugins, at `multiPoint` or at individual extension
# points (preEnqueue, queueSort, preFilter, filter, postFilter, preScore, score, reserve, permit, preBind, bind,
# postBind). `pluginConfig` holds their arguments.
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
