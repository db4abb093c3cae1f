# TestHelm appends these values to those of `holdfast init`.
image: {tag: current, pullPolicy: Never}
antiAffinity: preferred
service: {headless: true}
networkPolicy: {enabled: true} # the API server validates it, but the node does not enforce it
dashboard: {enabled: true}
extraVolumes: [{name: shared, persistentVolumeClaim: {claimName: shared}}]
extraVolumeMounts: [{name: shared, mountPath: /shared}]
apply:
  subjects:
    load: {etcd-rw: [/load/]}
persistence: {size: 1Gi}
resources: {requests: {cpu: 350m}} # five members fit on two cores
