apiVersion: v2
name: kvorum
description: A strongly consistent key-value store that speaks etcd's API
type: application
version: 0.12.0
appVersion: v0.12.0
kubeVersion: ">=1.30.0-0"
