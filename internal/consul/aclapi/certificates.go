package aclapi

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
)

// maxWarning keeps the header within the limits of common proxies. The log has the complete text.
const maxWarning = 1500

// nameCertificates reports the agent certificates that were obtained with the deleted tokens, and
// the export targets that were added with them.
func (c *call) nameCertificates(deleted func(accessor string) bool) {
	if c.o.NodesByToken == nil {
		return
	}
	lines := c.describeExportTargets(deleted)
	nodes, err := c.o.NodesByToken(c.ctx)
	if err != nil {
		lines = append(lines, "The agent certificates could not be read. Look for the token in `holdfast consul tls host list`.")
	}
	for _, accessor := range slices.Sorted(maps.Keys(nodes)) {
		if accessor != "" && deleted(accessor) {
			lines = append(lines, fmt.Sprintf("Agent certificates that were obtained with the token stay valid until they expire.\n"+
				"Give the agents a new token. If the token has leaked, run this command on a server:\n"+
				"  holdfast consul tls host revoke -accessor-id %s\nAgents (%d): %s", accessor, len(nodes[accessor]), strings.Join(nodes[accessor], ", ")))
		}
	}
	if unknown := nodes[""]; len(unknown) > 0 {
		lines = append(lines, "Some agents obtained certificates with a token that was not recorded. Revoke a suspect\n"+
			"agent with `holdfast consul tls host revoke NODE`. Agents: "+strings.Join(unknown, ", "))
	}
	if len(lines) == 0 {
		return
	}
	text := strings.Join(lines, "\n")
	c.o.Log.Warn("deleting an ACL token does not revoke agent certificates or export targets", "hint", text)
	if len(text) > maxWarning {
		text = text[:strings.LastIndexAny(text[:maxWarning], ",\n")] + " ...\n`holdfast consul tls host list` shows all agents with their tokens."
	}
	c.header[consultypes.WarningHeader] = url.PathEscape(text)
}
