package cmdutil

import (
	"github.com/spf13/cobra"
)

// AddKeyspaceFlag adds --keyspace. The member checks the value, and chooses the default.
func AddKeyspaceFlag(cmd *cobra.Command, keyspace *string) {
	cmd.Flags().StringVar(keyspace, "keyspace", "", "`name` of the keyspace: etcd or consul-kv (default etcd, or consul-kv on Consul servers)")
}
