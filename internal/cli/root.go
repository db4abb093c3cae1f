package cli

import (
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/accesscmd"
	"holdfast.dev/holdfast/internal/cli/applycmd"
	"holdfast.dev/holdfast/internal/cli/backupcmd"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
	"holdfast.dev/holdfast/internal/cli/dockercmd"
	"holdfast.dev/holdfast/internal/cli/pkicmd"
	"holdfast.dev/holdfast/internal/cli/securitycmd"
	"holdfast.dev/holdfast/internal/cli/toolcmd"
)

// commandGroup is one section of `holdfast --help`. Its commands are listed in this order.
type commandGroup struct {
	title    string
	commands []*cobra.Command
}

func commandGroups(revision string) []commandGroup {
	token, rotate := clustercmd.NewToken(), pkicmd.NewRotate()
	token.AddCommand(pkicmd.NewTokenList())
	rotate.AddCommand(securitycmd.NewRotateDataKeys(), securitycmd.NewRotateKEK(), securitycmd.NewRotateKMS())
	return []commandGroup{
		{"Daily work", []*cobra.Command{
			clustercmd.NewStatus(), clustercmd.NewTop(), clustercmd.NewCtl(), toolcmd.NewUI(), pkicmd.NewCert(), accesscmd.NewAccess(), backupcmd.NewBackup(), clustercmd.NewContext(),
		}},
		{"Cluster", []*cobra.Command{
			clustercmd.NewServer(), clustercmd.NewInit(), applycmd.NewApply(), clustercmd.NewQuota(), clustercmd.NewMember(), token, clustercmd.NewJoin(), clustercmd.NewUpgrade(),
		}},
		{"Recovery", []*cobra.Command{backupcmd.NewUndo(), backupcmd.NewRestore(), clustercmd.NewStandby(), clustercmd.NewReadOnly()}},
		{"Security", []*cobra.Command{pkicmd.NewCA(), pkicmd.NewCredential(), rotate, securitycmd.NewSeal(), securitycmd.NewAudit(), toolcmd.NewDoctor()}},
		{"Other software", []*cobra.Command{
			clustercmd.NewEtcd(revision), consulcmd.NewConsul(revision), backupcmd.NewImport(), securitycmd.NewKMS(),
			dockercmd.NewDocker(), dockercmd.NewSwarm(), dockercmd.NewProxy(),
		}},
		{"Tools", []*cobra.Command{toolcmd.NewDemo(), toolcmd.NewBench(), clustercmd.NewProbe(), securitycmd.NewDebug(), newVersion(revision), newCompletion()}},
	}
}

// newRoot returns the command tree. revision is the source revision that version commands print.
func newRoot(revision string) *cobra.Command {
	groups := commandGroups(revision)
	commands := []*cobra.Command{newManPages()}
	for _, g := range groups {
		commands = append(commands, g.commands...)
	}
	root := cmdutil.NewRoot(commands...)
	root.Short = "A secure store with the etcd and Consul APIs and built-in CAs"
	root.Long = `Holdfast is a replicated key-value store with the etcd v3 and Consul APIs,
certificate authorities (CAs) and encryption at rest, in one binary.`
	root.Example = `  holdfast server                # start a member with mutual TLS and encryption
  holdfast ctl put color blue    # write a key
  holdfast status                # check the health of the cluster`
	root.Version = versionText(revision)
	root.SetVersionTemplate("{{.Version}}")
	setHelp(root, groups)
	addSuggestions(root)
	addCompletions(root)
	return root
}

// addSuggestions maps the words that users know from other tools to commands.
func addSuggestions(root *cobra.Command) {
	for _, word := range []string{
		"get", "put", "del", "watch", "txn", "lease", "lock", "elect", "user", "role", "auth",
		"endpoint", "alarm", "defrag", "compaction", "move-leader",
	} {
		cmdutil.Suggest(root, word, "ctl "+word)
	}
	for _, word := range []string{"kv", "catalog", "services", "operator", "keygen"} {
		cmdutil.Suggest(root, word, "consul "+word)
	}
	cmdutil.Suggest(root, "set write", "ctl put")
	cmdutil.Suggest(root, "read", "ctl get")
	cmdutil.Suggest(root, "delete rm", "ctl del")
	cmdutil.Suggest(root, "compact", "ctl compaction")
	cmdutil.Suggest(root, "users rbac permissions", "access", "ctl user")
	cmdutil.Suggest(root, "acl", "access", "consul acl")
	cmdutil.Suggest(root, "start run serve", "server")
	cmdutil.Suggest(root, "agent", "consul agent", "cert agent")
	cmdutil.Suggest(root, "config", "server --print-config", "context")
	cmdutil.Suggest(root, "health healthcheck check info cluster leader", "status")
	cmdutil.Suggest(root, "console dashboard web gui", "ui")
	cmdutil.Suggest(root, "members node nodes peers", "member list")
	cmdutil.Suggest(root, "failover fail-over takeover take-over promote", "standby promote")
	cmdutil.Suggest(root, "replica replicate mirror dr", "standby run")
	cmdutil.Suggest(root, "downgrade rollback", "upgrade status")
	cmdutil.Suggest(root, "snapshot save dump", "backup create", "ctl snapshot save")
	cmdutil.Suggest(root, "recover pitr", "restore")
	cmdutil.Suggest(root, "migrate", "import etcd")
	cmdutil.Suggest(root, "revoke", "access remove", "cert revoke", "credential revoke")
	cmdutil.Suggest(root, "certs certificate certificates", "cert list")
	cmdutil.Suggest(root, "pki tls", "ca", "cert")
	cmdutil.Suggest(root, "encrypt unseal", "seal status")
	cmdutil.Suggest(root, "log logs events", "audit show", "debug raft-log")
	cmdutil.Suggest(root, "rekey", "rotate kek", "rotate data-keys")
	cmdutil.Suggest(root, "leave", "member remove", "consul leave")
	cmdutil.Suggest(root, "login whoami", "context list", "access list")
	for _, s := range []struct{ parent, words, command string }{
		{"audit", "list ls tail", "audit show"},
		{"context", "delete rm", "context remove"},
		{"context", "show current", "context list"},
		{"context", "switch set", "context use"},
		{"kms", "list ls", "kms keys"},
		{"rotate", "list ls show", "rotate status"},
		{"upgrade", "start", "upgrade check"},
	} {
		parent, _ := resolve(root, []string{s.parent})
		cmdutil.Suggest(parent, s.words, s.command)
	}
}

// resolve follows the subcommands that args begin with.
func resolve(cmd *cobra.Command, args []string) (_ *cobra.Command, rest []string) {
	for _, sub := range cmd.Commands() {
		if len(args) > 0 && sub.Name() == args[0] {
			return resolve(sub, args[1:])
		}
	}
	return cmd, args
}
