package aclapi

import (
	"fmt"
	"strings"
)

// describeExportTargets returns a warning for each backup recipient or other export target that was added with a
// deleted token.
func (c *call) describeExportTargets(deleted func(accessor string) bool) (lines []string) {
	if c.o.ExportTargets == nil {
		return nil
	}
	list, err := c.o.ExportTargets(c.ctx)
	if err != nil {
		return []string{"The backup recipients could not be read. Look for the token in `holdfast credential list`."}
	}
	for _, o := range list {
		if _, accessor, ok := strings.Cut(o.By, " (token "); ok && deleted(strings.TrimSuffix(accessor, ")")) {
			lines = append(lines, fmt.Sprintf("The token added the credential %q, through which data still leaves the cluster.\nTo remove it on a server, %s.", o.ID, o.Removal))
		}
	}
	return lines
}
