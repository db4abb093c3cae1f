# A pod that obtains its client certificate with its service account token. See docs/cluster/pods.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop, namespace: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: shop, namespace: shop}
spec:
  serviceAccountName: shop
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    fsGroup: 65532 # lets an application with another user ID read the key
    seccompProfile: {type: RuntimeDefault}
  initContainers:
    - name: certificate
      image: registry.example.com/holdfast:VERSION
      restartPolicy: Always # keeps running beside the application
      args:
        - cert
        - agent
        - /tls
        - --name=shop
        - --oidc-token-file=/identity/token
        - --origin=/identity/origin.yaml
        - --mode=0640
      env: &connection
        - {name: ETCDCTL_ENDPOINTS, value: "https://holdfast.store.svc:2379"}
        - {name: ETCDCTL_CACERT, value: /tls/ca.pem}
        - {name: ETCDCTL_CERT, value: /tls/cert.pem}
        - {name: ETCDCTL_KEY, value: /tls/key.pem}
      startupProbe: # the application starts when the cluster accepts the certificate
        exec: {command: [holdfast, ctl, endpoint, health]}
        periodSeconds: 2
        timeoutSeconds: 10
        failureThreshold: 150
      securityContext: &restricted
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: identity, mountPath: /identity, readOnly: true}
        - {name: tls, mountPath: /tls}
  containers:
    - name: application # replace the image and the arguments with your own
      image: registry.example.com/holdfast:VERSION
      args: [ctl, watch, --prefix, /shop/]
      env: *connection
      securityContext: *restricted
      volumeMounts:
        - {name: tls, mountPath: /tls, readOnly: true}
  volumes:
    - name: tls
      emptyDir: {medium: Memory, sizeLimit: 1Mi}
    - name: identity
      projected:
        sources:
          - serviceAccountToken: {audience: holdfast, expirationSeconds: 600, path: token}
          - configMap: {name: holdfast-origin}
