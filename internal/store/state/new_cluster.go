package state

import (
	"fmt"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// NewCluster turns the state in e, which was restored from a backup, into that of a new cluster with one member. Keys, users and
// authorities stay. Rows about the old members and their log are deleted: the first entry of the new log has index 1. The revisions of
// every space continue gap above its newest one, so that no revision that a client may have seen gets another meaning; 0: no client has seen
// a newer one. A state that is of this cluster already stays as it is.
func NewCluster(e *storage.Engine, cluster uint64, member Member, gap int64) error {
	view, clock, err := loadCluster(e)
	if err != nil {
		return err
	}
	if cluster != 0 && cluster == view.cluster {
		return nil
	}
	if cluster == 0 || member.ID == 0 || len(member.PeerURLs) == 0 || gap < 0 {
		return fmt.Errorf("state: new cluster %x with member %x", cluster, member.ID)
	}
	b := e.NewBatch()
	defer b.Close()
	for _, table := range []byte{tableMember, tableRemoved, tableAlarm, tableWindow, tableRefusals, tableSkipped, tableProgress, tableReadOnly, tableTerm} {
		b.DeleteRange(tableSpan(table))
	}
	b.Set(memberKey(member.ID), memberRow{Member: member}.encode())
	b.Set(clusterKey(), clusterRow{cluster: cluster, level: view.level, secure: view.secure}.encode())
	b.Set(appliedKey(), appliedRow{time: clock.time}.encode())
	for _, id := range mvcc.Spaces() {
		if gap == 0 {
			break
		}
		space, err := mvcc.OpenSpace(e, id)
		if err != nil {
			return err
		}
		if err := mvcc.Advance(e, b, id, space.Revision()+gap); err != nil {
			return err
		}
	}
	return e.Apply(b)
}
