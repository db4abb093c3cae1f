package health

import (
	"fmt"

	"holdfast.dev/holdfast/internal/api/problem"
)

// checkQuotas reports the prefixes that are near their quotas. It names none of them, because every
// subject can read the status.
func (m *Monitor) checkQuotas(a *assessment) {
	if n := m.Core.Prefixes.NearQuota(); n > 0 {
		a.Report(problem.PrefixQuota, fmt.Sprintf("prefixes that use at least 80%% of their quotas, beyond which their writes fail: %d", n),
			"run `holdfast quota list`. Delete keys there and compact their history, or raise the limit with `holdfast quota set PREFIX SIZE`")
	}
}
