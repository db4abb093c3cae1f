package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The datacenter and the DNS domain are part of a cluster's initial state, so no member, backup or
// standby can have a state without them. A cluster with the default names has no row. A new cluster
// starts at state.MaxLevel, which keeps out the releases that would ignore the row.

// ApplyFirst applies the entry at the start of a new cluster's log, whose first member is given.
// The entry also writes rows.
func (d *Disk) ApplyFirst(e *storage.Engine, first uint64, rows ...*state.Put) error {
	data, err := d.firstEntry(first, rows...)
	if err != nil {
		return err
	}
	m, err := state.Open(e, state.Options{})
	if err != nil {
		return err
	}
	out, err := m.Apply([]state.Entry{{Index: 1, Term: 1, Data: data}})
	if err == nil && data != nil {
		for _, result := range out.Batches[0].Results {
			err = errors.Join(err, result.Err)
		}
	}
	return errors.Join(err, m.Close())
}

// firstEntry returns a batch that stores rows and the configured names, unless they are the defaults.
// It returns nil if there is nothing to store.
func (d *Disk) firstEntry(first uint64, rows ...*state.Put) ([]byte, error) {
	var calls []state.Call
	if site := d.Config.Site().Or(config.DefaultSite()); site != config.DefaultSite() {
		row, err := json.Marshal(site)
		if err := errors.Join(site.Validate(), err); err != nil {
			return nil, err
		}
		calls = append(calls, state.Call{Who: Self, Request: caspace.Put([]byte(caspace.SiteRow), row)})
	}
	for _, row := range rows {
		calls = append(calls, state.Call{Who: Self, Request: row})
	}
	if len(calls) == 0 {
		return nil, nil
	}

	boot, err := d.Env.RandomID()
	if err != nil {
		return nil, err
	}
	data, err := state.EncodeBatch(state.Proposal{Member: first, Boot: boot, Seq: 1}, calls)
	if err == nil {
		state.StampBatch(data, d.Env.Now().UnixMilli())
	}
	return data, err
}

// CheckSite returns an error if the configuration contradicts the names in m. A state that has not
// received its first snapshot contradicts nothing. CheckSite reads the names even if none is
// configured, so that a corrupt row starts a repair instead of failing discovery.
func (d *Disk) CheckSite(m *state.Machine) error {
	if !m.Secure() || m.Applied() == 0 {
		return nil
	}
	site, err := siteIn(caspace.RowsOf(m)(storage.KeySpan([]byte(caspace.SiteRow))))
	if err != nil {
		return err
	}
	return d.Config.Site().Match(site)
}

// SiteOf returns the names of a cluster of `holdfast server`. It needs no quorum.
func SiteOf(ctx context.Context, c *core.Core) (config.Site, error) {
	rows, err := c.Membership.InternalRows(ctx, mvcc.SpaceCA, storage.KeySpan([]byte(caspace.SiteRow)), true)
	return siteIn(rows.KVs, err)
}

func siteIn(rows []mvcc.KV, err error) (config.Site, error) {
	site := config.DefaultSite()
	if err == nil && len(rows) > 0 {
		err = caspace.Decode(&rows[0], &site)
	}
	if err != nil {
		return config.Site{}, fmt.Errorf("reading the cluster's datacenter: %w", err)
	}
	return site, nil
}
