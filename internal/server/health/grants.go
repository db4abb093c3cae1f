package health

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

// maxWideGrants is the maximum number of grants with every host of their CA that the status lists.
const maxWideGrants = 10

// checkGrantHosts lists the grants whose holders can pose as any server of their CA.
func (m *Monitor) checkGrantHosts(ctx context.Context, a *assessment) {
	list, err := m.Authority.Grants.WithEveryHost(ctx, maxWideGrants+1)
	if a.failed(problem.GrantAllowsEveryHost, "read the hosts of the grants", err) {
		return
	}

	for _, g := range list[:min(len(list), maxWideGrants)] {
		what := fmt.Sprintf("grant %s lets %q obtain certificates for every host of CA %s (%s)", cmp.Or(g.Name, g.ID), g.To, g.Authority, strings.Join(g.Limits.Hosts, ", "))
		a.Report(problem.GrantAllowsEveryHost, what, narrowGrantRemedy(&g))
	}
	if len(list) > maxWideGrants {
		a.Report(problem.GrantAllowsEveryHost, "more grants allow every host of their CA", "list them with `holdfast ca grants`")
	}
}

func narrowGrantRemedy(g *pkitypes.Grant) string {
	switch {
	case g.Name != "":
		return "in the file that declares the grant, list the hosts that its holder needs under `hosts`. Then run `holdfast apply -f FILE`"
	case g.Client || g.OIDC != nil:
		return "apply its entry from `holdfast apply --export` with only the `hosts` that its holder needs"
	}
	return "give its holder a new grant with --host, and have it request its certificates again. Then run `holdfast ca revoke-grant " + g.ID + "`, which also ends their renewal"
}
