package pkicmd

import (
	"context"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// planExportTargets names everything that also receives the new keys or later data. Only an admin knows
// whether an export target is still wanted, so none is removed.
func (p *rotationPlan) planExportTargets(ctx context.Context) {
	found, err := cmdutil.ListCredentials(ctx, p.t, pkitypes.CredentialQuery{ExportTargets: true})
	if err != nil {
		p.addManualStep("backup recipients", "and other export targets could not be listed; see `holdfast credential list`", nil)
	}
	for _, c := range found.Credentials {
		effect, then := "can also read the new keys", ", and then repeat this rotation"
		switch c.Kind {
		case pkitypes.KindBackupDestination, pkitypes.KindAuditDestination:
			effect, then = "keeps receiving data", ""
		case pkitypes.KindCAExport:
			effect, then = "has an exported key that can sign until it is retired", ""
		}
		if replaced := c.Kind == pkitypes.KindBackupCode && p.codeOut != ""; c.Removal != "" && !replaced {
			p.addManualStep(strings.ReplaceAll(c.Kind, "-", " "),
				fmt.Sprintf("%s (%s) %s. If it is not trusted, %s%s", cell(c.Subject), cmdutil.AddedBy(c.By), effect, cell(c.Removal), then), nil)
		}
	}
	for _, member := range found.Unlisted {
		p.addManualStep("export targets of "+cell(member), "are unknown, because the member is unreachable or runs an earlier release; check its "+cmdutil.HostExportTargets, nil)
	}
}
