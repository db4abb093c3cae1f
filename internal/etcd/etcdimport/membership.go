package etcdimport

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	bolt "go.etcd.io/bbolt"

	"holdfast.dev/holdfast/internal/store/state"
)

// This file derives the membership from Raft's records: the newest snapshot and the committed
// changes after it. The member list in the database is wrong in many etcd releases; see
// docs/decisions/0080-etcd-directory.md.

// storedMember is a member as etcd encodes it in the database and in the log.
type storedMember struct {
	ID        uint64   `json:"id"`
	Name      string   `json:"name"`
	PeerURLs  []string `json:"peerURLs"`
	IsLearner bool     `json:"isLearner"`
	IsPromote bool     `json:"isPromote"` // only in the log
}

func decodeMember(text []byte) (m storedMember, err error) {
	err = json.Unmarshal(text, &m)
	return m, err
}

// Types of a raftpb.ConfChange.
const (
	addVoter = iota // also promotes a learner
	removeMember
	updateMember
	addLearner
)

// change is a log entry that proposes a membership change.
type change struct {
	index, kind, id uint64
	member          []byte // as JSON; empty for a removal
}

// publishedName decodes the request with which a starting member publishes its name. The name is
// empty for any other request.
func publishedName(request []byte) (id uint64, name string) {
	if set := bytesField(request, 1301); set != nil { // etcd 3.6 and later
		return numberField(set, 1), string(bytesField(bytesField(set, 2), 1))
	}
	key, isMember := strings.CutPrefix(string(bytesField(request, 3)), "/0/members/") // in the v2 store
	key, isName := strings.CutSuffix(key, "/attributes")
	if !isMember || !isName {
		return 0, ""
	}
	id, idErr := strconv.ParseUint(key, 16, 64)
	m, err := decodeMember(bytesField(request, 4))
	if idErr != nil || err != nil {
		return 0, ""
	}
	return id, m.Name
}

// listedMembers returns every member that the database mentions. A removed member has only an ID.
func (d *Database) listedMembers() (map[uint64]storedMember, error) {
	listed := map[uint64]storedMember{}
	var m storedMember
	keep := func() error { listed[m.ID] = m; return nil }
	return listed, d.view(func(tx *bolt.Tx) error {
		err := rows(tx, bucketRemoved, func(k, _ []byte) (err error) {
			m.ID, err = strconv.ParseUint(string(k), 16, 64)
			return err
		}, keep)
		if err != nil {
			return err
		}
		return rows(tx, bucketMembers, func(_, v []byte) (err error) {
			m, err = decodeMember(v)
			return err
		}, keep)
	})
}

const importAlone = "Restore a snapshot, or import only the data with `holdfast import etcd`. Nothing was changed"

// members returns the members of the cluster, sorted by ID. base is the newest .snap file.
func (t *tail) members(base configuration, listed map[uint64]storedMember) ([]state.Member, error) {
	committed := max(t.commit, t.applied, t.snapshot)
	switch {
	case t.restored(): // the database may still describe the previous cluster
		base, listed = configuration{}, nil
	case t.configuration.index > base.index:
		base = t.configuration
	}
	if t.since > base.index {
		return nil, ErrCorrupt.WithHint("the members are unknown, because neither a .snap file nor the write-ahead log covers entry %d. %s", t.since, importAlone)
	}
	r := roster{present: map[uint64]storedMember{}, removed: map[uint64]bool{}, listed: listed}
	for id, m := range base.members {
		if len(m.PeerURLs) == 0 {
			m.PeerURLs = listed[id].PeerURLs
		}
		r.present[id] = m
	}
	for _, c := range t.changes {
		if c.index <= base.index || c.index > committed {
			continue
		}
		if err := r.apply(c); err != nil {
			return nil, ErrCorrupt.WithHint("invalid member in the write-ahead log: %v", err)
		}
	}
	var members []state.Member
	for _, id := range slices.Sorted(maps.Keys(r.present)) {
		switch m := r.present[id]; {
		case r.rejected(m):
		case len(m.PeerURLs) == 0:
			return nil, ErrCorrupt.WithHint("member %x is in the Raft configuration, but has no peer URL. %s", id, importAlone)
		default:
			members = append(members, state.Member{ID: id, Name: cmp.Or(t.names[id], m.Name, listed[id].Name), PeerURLs: m.PeerURLs, Learner: m.IsLearner})
		}
	}
	return members, nil
}

// roster is the membership during a replay of the log.
type roster struct {
	present map[uint64]storedMember
	removed map[uint64]bool
	listed  map[uint64]storedMember // according to the database
}

// apply applies a committed change, unless etcd has rejected it. etcd validates a change only after
// committing it, so the log also contains failed requests.
func (r *roster) apply(c change) error {
	current, exists := r.present[c.id]
	if c.kind == removeMember {
		r.removed[c.id] = r.removed[c.id] || exists
		delete(r.present, c.id)
		return nil
	}
	m, err := decodeMember(c.member)
	switch {
	case err != nil:
		return err
	case m.IsPromote || c.kind == updateMember:
		if m.IsPromote {
			current.IsLearner = false
		} else if !r.taken(c.id, m.PeerURLs) {
			current.PeerURLs = m.PeerURLs
		}
		if exists {
			r.present[c.id] = current
		}
	case !exists && !r.removed[c.id] && !r.taken(c.id, m.PeerURLs):
		r.present[c.id] = storedMember{ID: c.id, Name: m.Name, PeerURLs: m.PeerURLs, IsLearner: c.kind == addLearner}
	}
	return nil
}

// rejected reports whether m is a learner that exceeded --max-learners. The log does not record
// that limit, so the only evidence is that the learner never started or reached the database.
func (r *roster) rejected(m storedMember) bool {
	_, listed := r.listed[m.ID]
	return m.IsLearner && m.Name == "" && !listed
}

// taken reports whether a member other than id has one of the URLs.
func (r *roster) taken(id uint64, urls []string) bool {
	for _, m := range r.present {
		if m.ID != id && !r.rejected(m) && slices.ContainsFunc(urls, func(u string) bool { return slices.Contains(m.PeerURLs, u) }) {
			return true
		}
	}
	return false
}
