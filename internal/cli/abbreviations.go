package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// restrictAbbreviations replaces cobra's prefix matching, which importing etcdctl enables for the
// whole process, with explicit aliases. Abbreviations that scripts may use keep working, but a typo
// cannot select a newer command such as "standby promote".
func restrictAbbreviations(root *cobra.Command) {
	cobra.EnablePrefixMatching = false
	addAbbreviations(root)
}

// abbreviable returns the subcommands of parent that were released with prefix matching. Do not add
// commands to this list: a new command would make an existing abbreviation ambiguous.
func abbreviable(parent *cobra.Command) []string {
	return strings.Fields(map[string]string{
		"holdfast": "audit backup bench ca cert completion consul context credential ctl debug demo " +
			"docker doctor etcd follow help import join kms man-pages proxy read-only restore " +
			"rotate seal server status swarm token upgrade version",
		"holdfast audit":           "keys show verify",
		"holdfast backup":          "list prune recovery schedule status verify",
		"holdfast backup recovery": "create show",
		"holdfast bench":           "cas connect floor large lease list mixed put range watch",
		"holdfast bench lease":     "expire grant keepalive revoke",
		"holdfast ca": "accept acme certs crl delta end est export grant grants import init issue list " +
			"log pkcs12 policy renew revoke revoke-grant show sign",
		"holdfast ca log":          "checkpoint list prove verify",
		"holdfast cert":            "agent",
		"holdfast context":         "list remove use",
		"holdfast credential":      "list revoke",
		"holdfast debug":           "audit hashes raft-log raw-get scrub",
		"holdfast docker":          "authz",
		"holdfast doctor":          "consul docker etcd holdfast kubernetes",
		"holdfast follow":          "forget reseed salvage status take-over",
		"holdfast import":          "etcd",
		"holdfast kms":             "enroll rotate status",
		"holdfast read-only":       "off on",
		"holdfast rotate":          "backup ca gossip secret status",
		"holdfast seal":            "encryption recovery reencrypt status",
		"holdfast seal encryption": "audit forget status",
		"holdfast seal recovery":   "create",
		"holdfast swarm":           "bootstrap leave move",
		"holdfast token":           "create",
		"holdfast upgrade":         "check finish status",
	}[parent.CommandPath()])
}

// addAbbreviations adds the unambiguous prefixes of each abbreviable command below parent to its
// aliases.
func addAbbreviations(parent *cobra.Command) {
	names := abbreviable(parent)
	commands := slices.DeleteFunc(slices.Clone(parent.Commands()), func(cmd *cobra.Command) bool { return !slices.Contains(names, cmd.Name()) })
	owners := map[string][]*cobra.Command{}
	for _, cmd := range commands {
		for _, name := range strings.Split(cmd.NameAndAliases(), ", ") {
			for i := range len(name) {
				if prefix := name[:i+1]; !slices.Contains(owners[prefix], cmd) {
					owners[prefix] = append(owners[prefix], cmd)
				}
			}
		}
		addAbbreviations(cmd)
	}
	for _, cmd := range parent.Commands() {
		delete(owners, cmd.Name())
	}
	for prefix, matches := range owners {
		if cmd := matches[0]; len(matches) == 1 && !cmd.HasAlias(prefix) {
			cmd.Aliases = append(cmd.Aliases, prefix)
		}
	}
}
