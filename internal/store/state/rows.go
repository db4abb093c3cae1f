package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The key of a metadata row consists of a zero byte, one byte for the table, and the row's ID. The
// values are described in docs/formats/state.md.
const (
	machineSpace = 0

	tableCluster = 'c' // single row: cluster ID, feature level, secure flag
	tableApplied = 'i' // single row: index, term and time of the last entry
	tableAuth    = 'u' // single row: whether authentication is enabled, auth revision
	tableMember  = 'M' // ID -> member
	tableRemoved = 'R' // ID -> empty
	tableAlarm   = 'A' // kind, member -> causes, or empty
	tableUser    = 'U' // name -> user
	tableRole    = 'O' // name -> role
	tableAccess  = 'X' // kind, key -> subject or ACL object; see package access
	tableWindow  = 'W' // member, boot -> sequence numbers seen

	tableRefusals = 'p' // single row: number of commands rejected with ErrPoison, and the entry of the latest rejection
	tableSkipped  = 'S' // index -> hash of a skipped entry
	tableProgress = 'P' // ID -> the member's persisted progress
	tableTerm     = 'T' // term -> tableApplied row after the last entry of that term
	tableReadOnly = 'F' // single row, present if the cluster is read-only: start time and successor

	rowVersion = 1 // first byte of every non-empty value
)

const (
	revokedPrefix = "revoked/"
	secretPrefix  = "secret/"
)

func revokedSpan() storage.Span {
	return storage.Span{Start: []byte(revokedPrefix), End: []byte("revoked0")}
}

// RevokedCertificate parses a SpaceCA key. ok is false if the key is not a revocation record.
func RevokedCertificate(key []byte) (cert policy.Certificate, ok bool) {
	rest, ok := bytes.CutPrefix(key, []byte(revokedPrefix))
	if !ok {
		return policy.Certificate{}, false
	}
	issuer, serial, ok := bytes.Cut(rest, []byte{'/'})
	if !ok || len(issuer) == 0 || len(serial) == 0 {
		return policy.Certificate{}, false
	}
	return policy.Certificate{Issuer: string(issuer), Serial: string(serial)}, true
}

func tableSpan(table byte) storage.Span {
	return storage.Span{Start: []byte{machineSpace, table}, End: []byte{machineSpace, table + 1}}
}

func clusterKey() []byte { return []byte{machineSpace, tableCluster} }
func appliedKey() []byte { return []byte{machineSpace, tableApplied} }
func authKey() []byte    { return []byte{machineSpace, tableAuth} }

func readOnlyKey() []byte { return []byte{machineSpace, tableReadOnly} }

func refusalsKey() []byte            { return []byte{machineSpace, tableRefusals} }
func skippedKey(index uint64) []byte { return idKey(tableSkipped, index) }

func idKey(table byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{machineSpace, table}, id)
}

func memberKey(id uint64) []byte  { return idKey(tableMember, id) }
func removedKey(id uint64) []byte { return idKey(tableRemoved, id) }

func alarmKey(a Alarm) []byte {
	return binary.BigEndian.AppendUint64([]byte{machineSpace, tableAlarm, byte(a.Kind)}, a.Member)
}

func userKey(name string) []byte { return append([]byte{machineSpace, tableUser}, name...) }
func roleKey(name string) []byte { return append([]byte{machineSpace, tableRole}, name...) }

func windowKey(member, boot uint64) []byte {
	return binary.BigEndian.AppendUint64(idKey(tableWindow, member), boot)
}

// AppliedKey returns the key of the row that records the last applied entry. To determine where the
// Raft log must begin, read the row with storage.Engine.Durable and pass the value to
// DecodeApplied.
func AppliedKey() []byte { return appliedKey() }

// DecodeApplied decodes the row stored under AppliedKey.
func DecodeApplied(value []byte) (index, term uint64, err error) {
	row, err := decodeApplied(value)
	return row.Index, row.Term, err
}

type clusterRow struct {
	cluster uint64
	level   uint32
	secure  bool
}

func (r clusterRow) encode() []byte {
	b := []byte{rowVersion, wire.Flag(r.secure, 1)}
	return binary.AppendUvarint(binary.BigEndian.AppendUint64(b, r.cluster), uint64(r.level))
}

// rowDecoder returns a decoder for a row's value.
func rowDecoder(value []byte) decoder {
	d := decoder{B: value}
	if d.Byte() != rowVersion {
		d.Fail()
	}
	return d
}

func (d *decoder) rowErr(table byte) error {
	if !d.Done() {
		return fmt.Errorf("%w in table %c", ErrBadRow, table)
	}
	return nil
}

func decodeCluster(value []byte) (clusterRow, error) {
	d := rowDecoder(value)
	r := clusterRow{secure: d.Flags(1) == 1, cluster: d.Fixed64(), level: d.Uvarint32()}
	return r, d.rowErr(tableCluster)
}

// appliedRow records the last applied entry and the latest time in any entry so far.
type appliedRow struct {
	Position
	time int64
}

func (r appliedRow) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, rowVersion), r.Index)
	b = binary.AppendVarint(binary.AppendUvarint(b, r.Term), r.time)
	if r.Digest == 0 {
		return b
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, r.Digest), r.Origin)
}

func (r appliedRow) encode() []byte { return r.append(nil) }

func decodeApplied(value []byte) (appliedRow, error) {
	d := rowDecoder(value)
	r := appliedRow{Position{Index: d.Uvarint(), Term: d.Uvarint()}, d.Varint()}
	if len(d.B) > 0 {
		if r.Digest, r.Origin = d.Fixed64(), d.Fixed64(); r.Digest == 0 {
			d.Fail()
		}
	}
	return r, d.rowErr(tableApplied)
}

type authRow struct {
	enabled  bool
	revision uint64
}

func (r authRow) encode() []byte {
	return binary.AppendUvarint([]byte{rowVersion, wire.Flag(r.enabled, 1)}, r.revision)
}

func decodeAuth(value []byte) (authRow, error) {
	d := rowDecoder(value)
	r := authRow{enabled: d.Flags(1) == 1, revision: d.Uvarint()}
	return r, d.rowErr(tableAuth)
}

// memberRow holds a member and the highest feature level that it has published.
type memberRow struct {
	Member
	level uint32

	progress Progress // stored in a separate row
}

func (r memberRow) encode() []byte {
	return appendMember(binary.AppendUvarint([]byte{rowVersion}, uint64(r.level)), &r.Member)
}

func decodeMember(value []byte) (memberRow, error) {
	d := rowDecoder(value)
	r := memberRow{level: d.Uvarint32(), Member: d.member()}
	return r, d.rowErr(tableMember)
}

func (v *clusterView) member(id uint64) *memberRow {
	i, ok := v.find(id)
	if !ok {
		return nil
	}
	return &v.members[i]
}

func (v *clusterView) find(id uint64) (int, bool) {
	return slices.BinarySearchFunc(v.members, id, func(r memberRow, id uint64) int { return cmp.Compare(r.ID, id) })
}

// readRows calls f with each row of a table. The slices are valid only during the call.
func readRows(r storage.Reader, table byte, f func(rest, value []byte) error) error {
	it, err := r.NewIter(tableSpan(table))
	if err != nil {
		return fmt.Errorf("state: table %c: %w", table, err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if err = f(it.Key()[2:], it.Value()); err != nil {
			break
		}
	}
	if cerr := it.Close(); cerr != nil { // takes precedence, because an unreadable value also looks malformed
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("state: table %c: %w", table, err)
	}
	return nil
}

func loadCluster(r storage.Reader) (*clusterView, appliedRow, error) {
	value, ok, err := r.Get(clusterKey(), nil)
	if err != nil {
		return nil, appliedRow{}, fmt.Errorf("state: open: %w", err)
	}
	if !ok {
		return nil, appliedRow{}, ErrNotBootstrapped
	}
	row, err := decodeCluster(value)
	if err != nil {
		return nil, appliedRow{}, err
	}
	if value, ok, err = r.Get(appliedKey(), nil); err != nil {
		return nil, appliedRow{}, fmt.Errorf("state: open: %w", err)
	} else if !ok {
		return nil, appliedRow{}, fmt.Errorf("%w: missing applied index", ErrBadRow)
	}
	clock, err := decodeApplied(value)
	if err != nil {
		return nil, appliedRow{}, err
	}
	view := &clusterView{cluster: row.cluster, level: row.level, secure: row.secure, causes: map[uint64]AlarmCause{}}
	if view.readOnly, err = loadReadOnly(r, clock.Index); err != nil {
		return nil, appliedRow{}, err
	}
	err = readRows(r, tableMember, func(_, value []byte) error {
		member, err := decodeMember(value)
		view.members = append(view.members, member)
		return err
	})
	if err != nil {
		return nil, appliedRow{}, err
	}
	if err := view.loadProgress(r); err != nil {
		return nil, appliedRow{}, err
	}
	err = readRows(r, tableRemoved, func(rest, _ []byte) error {
		d := decoder{B: rest}
		view.removed = append(view.removed, d.Fixed64())
		return d.rowErr(tableRemoved)
	})
	if err != nil {
		return nil, appliedRow{}, err
	}
	return view, clock, readRows(r, tableAlarm, view.loadAlarm)
}

// knownSpace reports whether this build recognizes the first byte of a storage key.
func knownSpace(first byte) bool {
	return first == machineSpace || mvcc.SpaceID(first) >= mvcc.SpaceEtcd && mvcc.SpaceID(first) <= mvcc.SpaceSystem
}
