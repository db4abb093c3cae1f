package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// StoppedMember is what `holdfast follow` needs to know about a member's data directory.
type StoppedMember struct {
	standing
	Cluster    uint64
	WasStandby bool // `holdfast follow` created the member
}

// standing is a sealed file with the cluster as the member knew it last. The stored state cannot
// tell that, because it is only complete with the log replayed.
type standing struct {
	Members   []string `json:"members,omitempty"`   // client URLs, if there is more than one member
	Successor string   `json:"successor,omitempty"` // the cluster that has taken over
}

const standingName = "standing"

// keepStanding keeps the file up to date until the member stops.
func (c succession) keepStanding(life *lifetime) {
	if !life.awaitReady() {
		return
	}
	var stored standing
	if _, err := c.disk.data.LoadJSON(standingName, &stored); err != nil {
		life.log.Warn("cannot read the member's notes for `holdfast follow`", "error", err)
	}
	keep := func(ctx context.Context) {
		members, err := c.core.Membership.Members(ctx, system, false)
		status, serr := c.core.Status(ctx, system)
		if err != nil || serr != nil {
			return
		}
		var now standing
		for _, m := range members {
			if len(members) > 1 {
				now.Members = append(now.Members, m.ClientURLs...)
			}
		}
		if status.ReadOnly != nil {
			now.Successor = status.ReadOnly.Successor
		}
		if now.Successor == stored.Successor && slices.Equal(now.Members, stored.Members) {
			return
		}
		if err := c.disk.data.StoreJSON(standingName, now); err != nil {
			life.log.Warn("cannot store the member's notes for `holdfast follow`", "error", err)
		}
		stored = now
	}
	life.every(slowPeriod, keep)
	if life.isStopping() {
		keep(context.WithoutCancel(life.ctx))
	}
}

// InspectMember reads the data directory of a stopped member.
func InspectMember(c *config.Config, env Env) (m *StoppedMember, err error) {
	data, err := datadir.OpenExisting(c, env.DataDir())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, data.Close()) }()
	d := newFilledMember(c, env, data).disk
	if _, err := data.LoadJSON(memberInfoName, &d.info); err != nil {
		return nil, err
	}
	m = &StoppedMember{Cluster: d.info.Cluster}
	if _, err := data.LoadJSON(standingName, &m.standing); err != nil {
		return nil, err
	}
	m.WasStandby, err = d.wasStandby()
	return m, err
}

// wasStandby reports whether `holdfast follow` created the member. Earlier releases recorded that
// only in the first audit event. If that event is gone, the member keeps starting as it did then.
func (d *disk) wasStandby() (bool, error) {
	if there, err := d.data.LoadJSON(lineageName, new(lineage)); err != nil || there || !d.data.HasAuditRecord() {
		return there, err
	}
	var first audit.Event
	_, err := audit.Read(d.env.FS, d.data.Ring(), d.data.AuditDir(), func(e audit.Event) error {
		first = e
		return io.EOF
	})
	if !errors.Is(err, io.EOF) {
		return false, err
	}
	return first.Action == actionTakeOver || first.Seq > 1, nil
}

// MarkJoining notes in an empty data directory that `holdfast follow` creates the member that is
// about to join there. left is as in Former.
func MarkJoining(c *config.Config, env Env, left uint64) error {
	data, err := datadir.Open(c, env.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(data.Reserve(), data.StoreJSON(lineageName, lineage{Left: left}), data.Close())
}

// left returns the cluster that this host belonged to before, whose client context is obsolete.
func (d *disk) left() uint64 {
	var l lineage
	if _, err := d.data.LoadJSON(lineageName, &l); err != nil {
		d.env.Log.Warn("cannot read which cluster this host belonged to before", "error", err)
	}
	return cmp.Or(d.info.Left, l.Left)
}

// CheckWritable waits until the member serves, and has it commit a write. Alarms and the read-only
// state refuse the write as they refuse a client's, but its condition is false, so it changes no key
// and no revision.
func (n *Node) CheckWritable(ctx context.Context) error {
	l := n.config.Listen
	discovers := len(l.Consul) > 0 || l.DNS != "" || l.Gossip != ""
	poll := time.NewTicker(clockPeriod / 10)
	defer poll.Stop()
	for ready := n.Ready(); ready != nil || discovers && n.gossiping.Load() == nil; {
		select {
		case <-ready:
			ready = nil
		case <-poll.C:
		case <-n.Ending():
			return Advise(context.Cause(n.life.ctx))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	key := []byte("holdfast")
	_, err := n.core.Txn(ctx, system, &state.Txn{
		Space:   mvcc.SpaceEtcd,
		Compare: []state.Compare{{Span: storage.KeySpan(key), Target: state.CompareVersion, Result: state.CompareLess}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: key}}},
	}, false)
	return err
}
