package state

import (
	"fmt"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// NewCluster converts the state in e, which was restored from a backup, into the state of a new
// single-member cluster. Keys, users and CAs are kept. The rows about the old members and their log
// are deleted, so the new log starts at index 1.
//
// Every space and the auth store continue at the revision that advance returns for their current
// revision, so that no revision that a client may have seen is reused. advance is nil if no client
// has seen a later revision. If the state already belongs to this cluster, NewCluster does nothing.
func NewCluster(e *storage.Engine, cluster uint64, member Member, advance func(revision int64) int64) error {
	view, clock, err := loadCluster(e)
	if err != nil {
		return err
	}
	if cluster != 0 && cluster == view.cluster {
		return nil
	}
	if cluster == 0 || member.ID == 0 || len(member.PeerURLs) == 0 {
		return fmt.Errorf("state: invalid arguments for new cluster %x with member %x", cluster, member.ID)
	}
	b := e.NewBatch()
	defer b.Close()
	for _, table := range []byte{tableMember, tableRemoved, tableAlarm, tableWindow, tableRefusals, tableSkipped, tableProgress, tableReadOnly, tableTerm} {
		b.DeleteRange(tableSpan(table))
	}
	b.Set(memberKey(member.ID), memberRow{Member: member}.encode())
	b.Set(clusterKey(), clusterRow{cluster: cluster, level: view.level, secure: view.secure}.encode())
	b.Set(appliedKey(), appliedRow{time: clock.time}.encode())
	if advance == nil {
		return e.Apply(b)
	}
	b.DeleteRange(tableSpan(tableMark)) // their revisions are about to be compacted
	if view.level >= MarkLevel {
		setLastMark(b, afterRestore)
	}
	// A JWT is valid if it has the current auth revision or a later one. Without a jump, the tokens
	// from the lost period would outlast even later password changes.
	auth, err := loadAuth(e)
	if err != nil {
		return err
	}
	revision := uint64(advance(int64(auth.revision)))
	b.Set(authKey(), authRow{enabled: auth.enabled, revision: revision}.encode())
	for _, u := range auth.users {
		u.since = revision
		b.Set(userKey(u.name), u.encode())
	}
	for _, id := range mvcc.Spaces() {
		space, err := mvcc.OpenSpace(e, id)
		if err != nil {
			return err
		}
		if err := mvcc.Advance(e, b, id, advance(space.Revision())); err != nil {
			return err
		}
	}
	return e.Apply(b)
}
