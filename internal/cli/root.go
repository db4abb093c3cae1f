package cli

import (
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/backupcmd"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
	"holdfast.dev/holdfast/internal/cli/dockercmd"
	"holdfast.dev/holdfast/internal/cli/pkicmd"
	"holdfast.dev/holdfast/internal/cli/securitycmd"
	"holdfast.dev/holdfast/internal/cli/toolcmd"
)

// newRoot returns the command tree. revision is the source revision that version commands print.
func newRoot(revision string) *cobra.Command {
	root := cmdutil.NewRoot(clustercmd.NewServer(), clustercmd.NewEtcd(revision), consulcmd.NewConsul(revision), clustercmd.NewCtl(), clustercmd.NewContext(), clustercmd.NewStatus(), clustercmd.NewUpgrade(), securitycmd.NewAudit(), clustercmd.NewToken(), clustercmd.NewJoin(), pkicmd.NewCA(), pkicmd.NewCredential(), pkicmd.NewCert(), pkicmd.NewRotate(), dockercmd.NewDocker(), dockercmd.NewSwarm(), dockercmd.NewProxy(), securitycmd.NewSeal(), backupcmd.NewBackup(), backupcmd.NewRestore(), clustercmd.NewFollow(), clustercmd.NewReadOnly(), backupcmd.NewImport(), securitycmd.NewKMS(), toolcmd.NewBench(), securitycmd.NewDebug(), toolcmd.NewDoctor(), toolcmd.NewDemo(), newCompletion(), newVersion(revision), newManPages())
	root.Short = "A secure control plane for a cluster: store, service discovery, certificate authorities, keys"
	root.Long = `Holdfast is one binary that gives a cluster its secure control plane: a store that speaks etcd v3, service discovery that
speaks Consul, certificate authorities, and encryption at rest with Kubernetes' KMS v2. All data is in one replicated, sealed state.

  holdfast server              start a secured member: own CA, mutual TLS, sealed disk; no flags needed
  holdfast ctl put foo bar     all of etcdctl, with endpoints and certificates from the context that the server has written
  holdfast status              members, leader, sealing, certificates, weakenings in force
  holdfast audit show          who has done what; audit verify proves that nothing is missing
  holdfast context list        the clusters that this user has certificates for; context use selects one
  holdfast token create        admit another member: holdfast server --join-file FILE
  holdfast join                the same for a member that runs already, and that nobody has used yet
  holdfast ca init web         a certificate authority in the cluster; then ca issue, sign, revoke, crl, certs
  holdfast credential list     everything that grants access; credential revoke ends it
  holdfast cert agent DIR      keep certificates on a host fresh, for programs that only read files
  holdfast docker authz DIR    have dockerd refuse revoked clients; holdfast proxy serves a local socket over mutual TLS
  holdfast backup TO           write all data of the cluster to a file; holdfast restore makes a cluster from it
  holdfast seal ...            keys of the disk, recovery codes, encryption of values with a Kubernetes EncryptionConfiguration
  holdfast kms ...             serve a kube-apiserver's KMS v2 requests with keys of the cluster
  holdfast doctor etcd         say what is open in the etcd, Consul, Docker or Kubernetes that you run today
  holdfast bench put           measure this cluster, or any etcd endpoint, under load
  holdfast completion bash     completions for your shell; --help has the lines that put them in place
  holdfast etcd ...            run in place of etcd, with etcd's flags, ETCD_* variables and configuration file
  holdfast consul agent ...    run in place of a Consul agent, with Consul's flags and configuration files

Linked as "etcd" the binary behaves as "holdfast etcd", linked as "consul" as "holdfast consul", linked as "etcdctl" as etcdctl.`
	root.Version = versionText(revision)
	root.SetVersionTemplate("{{.Version}}")
	addCompletions(root)
	return root
}
