apiVersion: v2
name: holdfast
description: A Holdfast cluster with mutual TLS, encryption at rest and backups
type: application
version: 1.0.0-rc.2.dev
appVersion: "1.0.0-rc.2.dev"
# Earlier StatefulSet controllers do not replace the deleted claim of a pending pod.
kubeVersion: ">=1.28.0-0"
keywords: [etcd, consul, pki]
