apiVersion: v2
name: orlop
description: WebAssembly controllers, admission policies and scheduler plugins for an existing Kubernetes cluster
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.31.0-0"
