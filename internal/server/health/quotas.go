package health

import (
	"fmt"
	"math"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/core"
)

// The status names no prefix, because every subject can read it. Quotas only yield advice: a quota
// that refuses one application protects the others, and any writer can cause a refusal at will, which
// must not fail `status --check` or hold up a rolling restart.

const prefixRemedy = "Delete keys there and compact their history, or raise the limit with `holdfast quota set PREFIX SIZE`"

// refusedWrites describes the writes that quotas of one kind have recently refused on a member.
type refusedWrites struct {
	Count int64 `json:"count"`
	Ago   int64 `json:"ago"` // seconds since the last refusal
}

func reportRefused(writes core.RefusedWrites, now time.Time) refusedWrites {
	if writes.Recent == 0 {
		return refusedWrites{}
	}
	return refusedWrites{Count: writes.Recent, Ago: int64(now.Sub(writes.Last) / time.Second)}
}

// checkQuotas reports the writes that quotas have refused, and the prefixes that are near their quotas.
func (m *Monitor) checkQuotas(a *assessment) {
	a.assessRefusedWrites()
	if n := m.Core.Prefixes.NearQuota(); n > 0 {
		a.Report(problem.PrefixQuota, fmt.Sprintf("prefixes that use at least 80%% of their quotas, beyond which their writes fail: %d", n),
			"run `holdfast quota list`. "+prefixRemedy)
	}
}

// assessRefusedWrites omits the writes that a NOSPACE alarm has refused, because the alarm is a problem.
func (a *assessment) assessRefusedWrites() {
	if where := a.describeRefused(func(r *memberReport) refusedWrites { return r.PrefixRefusals }); where != "" {
		a.Report(problem.QuotaRefusals, "writes were refused because they would exceed the quota of a prefix: "+where,
			"run `holdfast quota list` against such a member to see the prefix. "+prefixRemedy)
	}
	if where := a.describeRefused(func(r *memberReport) refusedWrites { return r.StoreRefusals }); where != "" {
		a.Report(problem.QuotaRefusals, "writes were refused because they would exceed the quota of the store: "+where,
			a.quotaRemedy(fillReasons))
	}
}

// describeRefused lists the members that have refused writes of one kind, or returns the empty string.
func (a *assessment) describeRefused(kind func(*memberReport) refusedWrites) string {
	var counts []string
	latest := int64(math.MaxInt32)
	for _, m := range a.Members {
		report := a.reports[m.ID]
		if report == nil {
			continue
		}
		if writes := kind(report); writes.Count > 0 {
			counts = append(counts, fmt.Sprintf("%d on %s", writes.Count, a.NameOf(m.ID)))
			latest = min(latest, max(writes.Ago, 0))
		}
	}

	if len(counts) == 0 {
		return ""
	}
	return fmt.Sprintf("%s, most recently %s ago", strings.Join(counts, ", "), time.Duration(latest)*time.Second)
}

// collectQuotaRefusals also sends the counters that are 0, so that an alert sees the first refusal.
func collectQuotaRefusals(w MetricWriter, r core.QuotaRefusals) {
	const help = "The total number of writes that this member has refused for lack of space, by cause."
	for cause, writes := range map[string]core.RefusedWrites{"prefix": r.Prefix, "store": r.Store, "alarm": r.Alarm} {
		w.counter("holdfast_quota_refusals_total", help, uint64(writes.Total), "cause", cause)
	}
}
