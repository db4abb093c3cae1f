package usage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

// This file answers "What fills the store?". All sizes include history, as the quotas count it.

func prefixQuery(r *web.Request) admintypes.PrefixQuery {
	return admintypes.PrefixQuery{Keyspace: r.FormValue("keyspace"), Prefix: r.FormValue("prefix"), Limit: 50}
}

// keyspace is the name of a keyspace in which clients choose the keys.
type keyspace string

const (
	etcdKeys keyspace = admintypes.KeyspaceEtcd
	consulKV keyspace = admintypes.KeyspaceConsulKV
)

// keyspacesOf returns the keyspaces of a server mode, or all keyspaces if the mode is unknown.
func keyspacesOf(mode string) []keyspace {
	switch mode {
	case "etcd":
		return []keyspace{etcdKeys}
	case "consul":
		return []keyspace{consulKV}
	}
	return []keyspace{etcdKeys, consulKV}
}

// Title returns the name of the keyspace in the navigation.
func (k keyspace) Title() string {
	if k == consulKV {
		return "Consul KV"
	}
	return "etcd keys"
}

// KeyPage returns the path of the page that shows one key.
func (k keyspace) KeyPage() string {
	if k == consulKV {
		return "kv/key"
	}
	return "keys/key"
}

type scanPart struct {
	Keyspace  keyspace // empty for all keyspaces
	Prefix    string
	Keyspaces []keyspace // that the cluster has
	Store     []storeRow // the parts of the store, and their sum; only without a prefix
	Scans     []*prefixScan
	Quotas    []quotaRow
	Hidden    int // the number of quotas whose prefixes the user may not read
}

// Command returns the arguments of the equivalent command.
func (p *scanPart) Command() []string {
	words := []string{"top", "--by", "prefix"}
	if p.Prefix != "" {
		words = []string{"top", "--prefix", p.Prefix}
	}
	if p.Keyspace != "" {
		words = append(words, "--keyspace", string(p.Keyspace))
	}
	return words
}

// share is a size in relation to a whole or to a quota.
type share struct{ Used, Of int64 }

// Percent returns the share in percent.
func (s share) Percent() float64 { return 100 * float64(s.Used) / float64(max(s.Of, 1)) }

// storeRow is a part of the store. Its Of is the store's quota, or 0 if that does not apply.
type storeRow struct {
	Label string
	share
}

// quotaRow is the quota of a prefix.
type quotaRow struct {
	Keyspace  keyspace
	Prefix    string
	Measuring bool
	share
}

// Level returns the class that marks a quota which refuses writes, or is about to.
func (q quotaRow) Level() string {
	switch {
	case q.Used >= q.Of:
		return "bad"
	case q.Percent() >= 80:
		return "warn"
	}
	return ""
}

// prefixScan is the measurement of the prefix in one keyspace.
type prefixScan struct {
	Keyspace keyspace
	Quota    int64       // of the store; 0 if it does not apply to the keyspace
	Parents  []prefixRow // the prefixes above the measured prefix, shortest first
	Total    prefixRow
	Rows     []prefixRow

	Problem *web.Problem
	TooSlow bool
	absent  bool // the cluster does not have the keyspace
}

type prefixRow struct {
	admintypes.PrefixUsage
	Label          string
	Opens          bool // the row is a prefix with children of its own
	Share, OfQuota share
}

// Size returns the size with history.
func (r prefixRow) Size() int64 { return r.Bytes + r.HistoryBytes }

// scan reports a failure within its view, because the browser would repeat a request that failed.
func scan(r *web.Request) (web.View, error) {
	q := prefixQuery(r)
	part := &scanPart{Keyspace: keyspace(q.Keyspace), Prefix: q.Prefix}

	// A user who may not read the status still gets the sizes of prefixes.
	ctx, cancel := r.Brief()
	defer cancel()
	status, statusErr := api.Status.Call(ctx, r.Cluster, api.None{})
	if statusErr == nil {
		part.readQuotas(ctx, r)
	}
	part.Keyspaces = keyspacesOf(status.Mode)

	selected := part.Keyspaces
	if part.Keyspace != "" {
		selected = []keyspace{part.Keyspace}
	}
	var scans sync.WaitGroup
	for _, k := range selected {
		s := &prefixScan{Keyspace: k}
		if k == etcdKeys {
			s.Quota = status.Quota
		}
		part.Scans = append(part.Scans, s)
		scans.Go(func() { s.measure(r, q) })
	}
	scans.Wait()

	if part.Keyspace == "" {
		part.dropAbsent()
	}
	if q.Prefix == "" {
		part.sum(&status)
	}
	return web.View{Template: "scan", Data: part}, nil
}

// readQuotas adds the quotas that limit some of the selected keys, with the fullest first.
func (p *scanPart) readQuotas(ctx context.Context, r *web.Request) {
	list, err := api.ListQuotas.Call(ctx, r.Cluster, api.None{})
	if err != nil {
		return // Earlier releases have no quotas, and the scans report an outage.
	}

	p.Hidden = list.Hidden
	for _, q := range list.Quotas {
		overlaps := strings.HasPrefix(q.Prefix, p.Prefix) || strings.HasPrefix(p.Prefix, q.Prefix)
		if k := keyspace(q.Keyspace); overlaps && (p.Keyspace == "" || p.Keyspace == k) {
			p.Quotas = append(p.Quotas, quotaRow{k, q.Prefix, q.Measuring, share{q.Used, q.Limit}})
		}
	}
	slices.SortStableFunc(p.Quotas, func(a, b quotaRow) int { return cmp.Compare(b.Percent(), a.Percent()) })
}

// dropAbsent removes the keyspaces that the cluster turned out not to have.
func (p *scanPart) dropAbsent() {
	present := slices.DeleteFunc(slices.Clone(p.Scans), func(s *prefixScan) bool { return s.absent })
	if len(present) == 0 {
		return
	}
	p.Scans, p.Keyspaces = present, nil
	for _, s := range present {
		p.Keyspaces = append(p.Keyspaces, s.Keyspace)
	}
}

// sum lists the parts of the store and their total. It lists nothing if a part is unknown.
func (p *scanPart) sum(status *admintypes.Status) {
	sizes := map[keyspace]int64{}
	for _, s := range p.Scans {
		if s.Problem == nil {
			sizes[s.Keyspace] = s.Total.Size()
		}
	}
	for _, k := range status.Keyspaces { // Earlier releases do not report them.
		sizes[keyspace(k.Name)] = k.SizeInUse
	}

	var rows []storeRow
	var total int64
	for _, size := range sizes {
		total += size
	}
	rest := total
	for _, k := range p.Keyspaces {
		size, known := sizes[k]
		if !known {
			return
		}
		row := storeRow{k.Title(), share{Used: size}}
		if k == etcdKeys {
			row.Of = status.Quota
		}
		rows = append(rows, row)
		rest -= size
	}

	if rest > 0 {
		rows = append(rows, storeRow{"Other data", share{Used: rest}})
	}
	p.Store = append(rows, storeRow{"Total", share{Used: total}})
}

func (s *prefixScan) measure(r *web.Request, q admintypes.PrefixQuery) {
	q.Keyspace = string(s.Keyspace)
	report, err := api.MeasurePrefix.Call(r.Context(), r.Cluster, q)
	if err != nil {
		s.Problem = web.ProblemOf(err)
		s.TooSlow = errors.Is(r.Context().Err(), context.DeadlineExceeded)
		s.absent = fault.From(err).Kind == fault.Invalid
		return
	}

	s.Total = prefixRow{PrefixUsage: report.Total, Label: s.Keyspace.Title()}
	above := ""
	for name := range strings.SplitAfterSeq(q.Prefix, "/") {
		if name != "" {
			s.Parents = append(s.Parents, prefixRow{PrefixUsage: admintypes.PrefixUsage{Prefix: above}, Label: s.Total.Label})
			above += name
			s.Total.Label = name
		}
	}

	children := report.Children
	if report.Other != (admintypes.PrefixUsage{}) {
		children = append(children, report.Other)
	}
	for _, child := range children {
		row := prefixRow{PrefixUsage: child, Label: child.Prefix}
		row.Opens = child.Prefix != q.Prefix && strings.HasSuffix(child.Prefix, "/")
		row.Share = share{row.Size(), s.Total.Size()}
		row.OfQuota = share{row.Size(), s.Quota}
		s.Rows = append(s.Rows, row)
	}
}
