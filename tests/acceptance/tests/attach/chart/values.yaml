scheduler: {enabled: true}
policies:
  plugins: |
    apiVersion: orlop.dev/v1
    kind: PluginPolicy
    plugins:
      RequireLabels: {failurePolicy: Ignore}
