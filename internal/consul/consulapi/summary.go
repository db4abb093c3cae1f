package consulapi

import (
	"maps"
	"net/http"
	"slices"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// serviceSummary is one element of holdfast/services.
type serviceSummary struct {
	Name string
	Tags []string
	consultypes.Tally
	Failing string `json:",omitempty"`

	worst *catalog.Check
}

// parseSummaryReading is like parsePlainReading, for endpoints that do not block because no single
// topic covers their response.
func (c *call) parseSummaryReading() error {
	if c.has("index") {
		return refuse(http.StatusBadRequest, `Invalid query parameter: "index" - this endpoint does not support blocking queries`)
	}
	return c.parsePlainReading()
}

// serviceSummaries counts the instances of each service by health. With Consul's endpoints, a
// client would need one request for each service.
func (c *call) serviceSummaries() error {
	if err := c.parseSummaryReading(); err != nil {
		return err
	}
	// Checks are read last, so that a new instance is not counted without its checks.
	found, err := c.lookup(catalog.Query{Kind: catalog.QueryServiceNames})
	if err != nil {
		return err
	}
	checks, err := c.lookup(catalog.Query{Kind: catalog.QueryChecksInState, Name: "any"})
	if err != nil {
		return err
	}
	found.Index, found.Filtered = max(found.Index, checks.Index), found.Filtered || checks.Filtered
	if found.Hidden == policy.NoSpace {
		found.Hidden = checks.Hidden
	}
	return c.writeCatalog(found, summarize(&found.Answer, checks.Checks))
}

// summarize returns the summaries of the services in an answer to QueryServiceNames.
func summarize(found *catalog.Answer, checks []catalog.Check) []*serviceSummary {
	worst := map[[2]string]*catalog.Check{} // by node and service ID, which is empty for the node
	for i := range checks {
		k := &checks[i]
		owner := [2]string{ascii.Lower(k.Node), ascii.Lower(k.ServiceID)}
		worst[owner] = worse(worst[owner], k)
	}
	out, byName := []*serviceSummary{}, map[string]*serviceSummary{}
	for _, name := range slices.Sorted(maps.Keys(found.Names)) {
		s := byName[ascii.Lower(name)]
		if s == nil {
			s = &serviceSummary{Name: name, Tags: []string{}}
			out, byName[ascii.Lower(name)] = append(out, s), s
		}
		s.Tags = append(s.Tags, found.Names[name]...)
		slices.Sort(s.Tags)
		s.Tags = slices.Compact(s.Tags)
	}
	for i := range found.Services {
		in := &found.Services[i]
		if s, node := byName[ascii.Lower(in.Name)], ascii.Lower(in.Node); s != nil {
			s.count(worse(worst[[2]string{node, ""}], worst[[2]string{node, ascii.Lower(in.ID)}]))
		}
	}
	return out
}

// count adds an instance whose most severe check is k.
func (s *serviceSummary) count(k *catalog.Check) {
	switch severity(k) {
	case unchecked:
		s.Unchecked++
		return
	case passing:
		s.Passing++
		return
	case warning:
		s.Warning++
	case critical:
		s.Critical++
	case maintenance:
		s.Maintenance++
	}
	// An unplanned failure of one instance matters more than the maintenance of another.
	if s.worst == nil || severity(k) != maintenance && (severity(s.worst) == maintenance || severity(k) > severity(s.worst)) {
		s.worst, s.Failing = k, k.Name
	}
}

// The severities of a check. As in agent/health/service, maintenance overrides all other states.
const (
	unchecked = iota
	passing
	warning
	critical
	maintenance
)

func severity(k *catalog.Check) int {
	switch {
	case k == nil:
		return unchecked
	case k.Status == catalog.Passing:
		return passing
	case k.Status == catalog.Warning:
		return warning
	case k.ID == consultypes.NodeMaintenanceID || k.ID == consultypes.ServiceMaintenanceID+k.ServiceID:
		return maintenance
	}
	return critical
}

// worse returns the more severe of two checks. Either may be nil.
func worse(a, b *catalog.Check) *catalog.Check {
	if severity(b) > severity(a) {
		return b
	}
	return a
}
