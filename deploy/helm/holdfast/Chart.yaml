apiVersion: v2
name: holdfast
description: A Holdfast cluster with mutual TLS, encryption at rest and backups
type: application
version: 1.0.0-rc.3
appVersion: "1.0.0-rc.3"
# Earlier StatefulSet controllers do not replace the deleted claim of a pending pod.
kubeVersion: ">=1.28.0-0"
keywords: [etcd, consul, pki]
