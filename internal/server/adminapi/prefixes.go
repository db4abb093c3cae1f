package adminapi

import (
	"cmp"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const defaultChildren, maxChildren = 20, 1000

func servePrefixes(m *mux) {
	serve(m, api.MeasurePrefix, (*call).measurePrefix)
	serve(m, api.ListQuotas, (*call).listQuotas)
	serve(m, api.SetQuota, (*call).setQuota)
}

// keyspace returns the space with the given name, which may be empty for the mode's default.
func (c *call) keyspace(name string) (mvcc.SpaceID, error) {
	switch {
	case c.mode != api.Consul && (name == "" || name == admintypes.KeyspaceEtcd):
		return mvcc.SpaceEtcd, nil
	case c.mode != api.Etcd && (name == "" || name == admintypes.KeyspaceConsulKV):
		return mvcc.SpaceConsulKV, nil
	}
	return 0, pkitypes.ErrBadRequest.WithHint("this cluster has no keyspace %q; `holdfast etcd` has etcd, Consul servers have consul-kv, and `holdfast server` has both", name)
}

func (c *call) measurePrefix(q admintypes.PrefixQuery) (r admintypes.PrefixReport, err error) {
	space, err := c.keyspace(q.Keyspace)
	if err != nil {
		return r, err
	}
	if q.Limit < 0 || q.Limit > maxChildren {
		return r, pkitypes.ErrBadRequest.WithHint("the limit must be between 1 and %d", maxChildren)
	}
	total, children, err := c.Core.Prefixes.Usage(c.ctx, c.who, space, q.Prefix, cmp.Or(q.Limit, defaultChildren))
	r = admintypes.PrefixReport{Keyspace: space.Name(), Total: describeUsage(total), Children: []admintypes.PrefixUsage{}}
	for _, child := range children {
		r.Children = append(r.Children, describeUsage(child))
		total.Keys, total.Bytes, total.History = total.Keys-child.Keys, total.Bytes-child.Bytes, total.History-child.History
	}
	total.Prefix = ""
	r.Other = describeUsage(total)
	return r, err
}

func describeUsage(u core.PrefixUsage) admintypes.PrefixUsage {
	return admintypes.PrefixUsage{Prefix: u.Prefix, Keys: u.Keys, Bytes: u.Bytes, HistoryBytes: u.History}
}

func (c *call) listQuotas(api.None) (admintypes.QuotaList, error) {
	quotas, hidden, err := c.Core.Prefixes.Quotas(c.ctx, c.who)
	list := admintypes.QuotaList{Quotas: []admintypes.Quota{}, Hidden: hidden, Compacts: c.Core.Prefixes.Compacts(mvcc.SpaceEtcd)}
	for _, q := range quotas {
		list.Quotas = append(list.Quotas, admintypes.Quota{Keyspace: q.Space.Name(), Prefix: q.Prefix, Limit: q.Limit, Used: q.Used, Measuring: q.Measuring, Refused: q.Refused})
	}
	return list, err
}

func (c *call) setQuota(change admintypes.QuotaChange) (done admintypes.QuotaChanged, err error) {
	space, err := c.keyspace(change.Keyspace)
	if err != nil {
		return done, err
	}
	change.Keyspace = space.Name()
	if err := change.Check(); err != nil {
		return done, err
	}
	previous, err := c.Core.Prefixes.SetQuota(c.ctx, c.who, core.Quota{Space: space, Prefix: change.Prefix, Limit: change.Limit})
	return admintypes.QuotaChanged{Keyspace: space.Name(), Previous: previous, Compacts: c.Core.Prefixes.Compacts(space)}, err
}
