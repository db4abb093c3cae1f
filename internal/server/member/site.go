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
func (d *Disk) ApplyFirst(e *storage.Engine, first uint64) error {
	data, err := d.firstEntry(first)
	if err != nil {
		return err
	}
	m, err := state.Open(e, state.Options{})
	if err != nil {
		return err
	}
	out, err := m.Apply([]state.Entry{{Index: 1, Term: 1, Data: data}})
	if err == nil && data != nil {
		err = out.Batches[0].Results[0].Err
	}
	return errors.Join(err, m.Close())
}

// firstEntry returns a batch that stores the configured names, or nil if they are the defaults.
func (d *Disk) firstEntry(first uint64) ([]byte, error) {
	site := d.Config.Site().Or(config.DefaultSite())
	if site == config.DefaultSite() {
		return nil, nil
	}
	row, rowErr := json.Marshal(site)
	boot, bootErr := d.Env.RandomID()
	if err := errors.Join(site.Validate(), rowErr, bootErr); err != nil {
		return nil, err
	}
	put := &state.Put{Space: mvcc.SpaceCA, Key: []byte(caspace.SiteRow), Value: row}
	data, err := state.EncodeBatch(state.Proposal{Member: first, Boot: boot, Seq: 1}, []state.Call{{Who: Self, Request: put}})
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
