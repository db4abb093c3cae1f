package kmskeys

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// disableLevel is the first feature level with these rows. Members that do not support this level
// would continue to decrypt with a disabled key.
const disableLevel = state.AccessLevel

// previousKeyGrace is how long an API server may continue to encrypt with a previous key. It asks
// for the current key every minute, and keeps its seed for three minutes without an answer.
const previousKeyGrace = 4 * time.Minute

var (
	errDisabled = fault.New(fault.Conflict, "the KMS key is disabled")
	errCurrent  = fault.New(fault.Conflict, "the current KMS key cannot be disabled").WithHint("to create a new current key, run: holdfast rotate kms")
	errInUse    = fault.New(fault.Conflict, "stored objects are still encrypted with the KMS key")
)

func (s *Keys) supportsDisabling(ctx context.Context) (bool, error) {
	status, err := s.o.Core.Status(ctx, s.o.System)
	return status.FeatureLevel >= disableLevel, err
}

// rowsBelow returns the rows below a prefix that ends with a slash, by the rest of their keys.
func (s *Keys) rowsBelow(ctx context.Context, prefix string, serializable bool) (map[string]mvcc.KV, error) {
	page, err := s.space.Range(ctx, mvcc.Query{Span: caspace.Prefix(prefix), NoCount: true}, serializable)
	if err != nil {
		return nil, err
	}
	rows := map[string]mvcc.KV{}
	for _, kv := range page.KVs {
		rows[string(kv.Key[len(prefix):])] = kv
	}
	return rows, nil
}

// inventory describes all keys, oldest first, without counting their objects.
func (s *Keys) inventory(ctx context.Context) (pkitypes.KeyList, error) {
	list := pkitypes.KeyList{Keys: []pkitypes.KeyInfo{}}
	rows, err := s.rowsBelow(ctx, "kms/", false)
	if err != nil {
		return list, err
	}
	keys, err := s.rowsBelow(ctx, caspace.KMSKeyRows, true)
	if err != nil {
		return list, err
	}
	decode := func(key string, into any) {
		if kv, ok := rows[strings.TrimPrefix(key, "kms/")]; ok && err == nil {
			err = caspace.Decode(&kv, into)
		}
	}
	var current currentKey
	decode(caspace.CurrentKMSKeyRow, &current)
	for id, kv := range keys {
		if kv.CreateRevision > rows["current"].ModRevision && numberOf(id) > current.Number {
			continue // created between the two reads
		}
		k := pkitypes.KeyInfo{KeyID: id, Number: numberOf(id), State: pkitypes.KeyEnabled}
		var previous currentKey
		decode(caspace.PreviousKMSKeyRows+id, &previous)
		decode(caspace.DisabledKMSKeyRows+id, &k.Disabled)
		switch k.Created = previous.Created; {
		case id == current.ID:
			k.State, k.Created = pkitypes.KeyCurrent, current.Created
		case k.Disabled != nil:
			k.State = pkitypes.KeyIsDisabled
		}
		list.Keys = append(list.Keys, k)
	}
	slices.SortFunc(list.Keys, func(a, b pkitypes.KeyInfo) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.KeyID, b.KeyID))
	})
	list.RecentRotation = current.Number > 1 && s.o.Now().Sub(current.Created) < previousKeyGrace
	return list, err
}

// numberOf returns the number in a key ID, or 0 if the ID has another form.
func numberOf(id string) int {
	parts := strings.Split(id, "-")
	if len(parts) != 4 {
		return 0
	}
	number, _ := strconv.Atoi(parts[2])
	return number
}

// count fills in the number of stored objects that each key protects.
func (s *Keys) count(ctx context.Context, keys []pkitypes.KeyInfo) error {
	var ids []string
	for _, k := range keys {
		ids = append(ids, k.KeyID)
	}
	counts, err := s.o.Core.Encryption.CountKMSObjects(ctx, s.o.System, ids)
	for i := range keys {
		keys[i].Objects = counts[keys[i].KeyID]
	}
	return err
}

// List describes all keys. It reads the whole etcd keyspace to count the objects of each key.
func (s *Keys) List(ctx context.Context, who policy.Principal) (pkitypes.KeyList, error) {
	if err := s.mayManage(who, actionList); err != nil {
		return pkitypes.KeyList{}, err
	}
	list, err := s.inventory(ctx)
	if err != nil {
		return list, err
	}
	return list, s.count(ctx, list.Keys)
}

// find returns a list with only the key that has the given ID or number.
func (s *Keys) find(ctx context.Context, name string) (pkitypes.KeyList, error) {
	list, err := s.inventory(ctx)
	list.Keys = slices.DeleteFunc(list.Keys, func(k pkitypes.KeyInfo) bool { return k.KeyID != name && strconv.Itoa(k.Number) != name })
	switch {
	case err != nil:
		return list, err
	case len(list.Keys) == 0:
		return list, errUnknownKey.WithHint("specify an ID or a number that `holdfast kms keys` shows")
	case len(list.Keys) > 1: // a restore can carry over the keys of several histories
		return list, pkitypes.ErrBadRequest.WithHint("%d keys have this number; specify the ID of the key", len(list.Keys))
	}
	return list, nil
}

// Disable makes all members refuse to decrypt with a previous key. Unless r.Force is set, it fails
// while this cluster stores objects that are encrypted with the key.
func (s *Keys) Disable(ctx context.Context, who policy.Principal, r pkitypes.DisableKeyRequest) (pkitypes.KeyChange, error) {
	if err := s.mayManage(who, actionDisable); err != nil {
		return pkitypes.KeyChange{}, err
	}
	list, err := s.find(ctx, r.Key)
	if err != nil {
		return pkitypes.KeyChange{}, err
	}
	if list.Keys[0].State == pkitypes.KeyCurrent { // a previous key never becomes current again
		return pkitypes.KeyChange{}, errCurrent
	}
	if ok, err := s.supportsDisabling(ctx); !ok {
		return pkitypes.KeyChange{}, cmp.Or[error](err, state.ErrFeatureLevel.WithHint("keys can be disabled when the upgrade is finished; to check the progress, run: holdfast upgrade status"))
	}
	if err := s.count(ctx, list.Keys); err != nil {
		return pkitypes.KeyChange{}, err
	}
	change := pkitypes.KeyChange{KeyInfo: list.Keys[0], RecentRotation: list.RecentRotation}
	if change.Disabled != nil {
		return change, nil
	}
	subject := change.KeyID
	if change.Objects > 0 {
		if !r.Force {
			return pkitypes.KeyChange{}, errInUse.WithHint("objects that use the key: %d; --force would make them unreadable. Once the API servers use the current key, rewrite each encrypted resource, as in: "+
				"kubectl get secrets --all-namespaces -o json | kubectl replace -f -", change.Objects)
		}
		subject += fmt.Sprintf(", forced with %d stored objects", change.Objects)
	}
	change.State, change.Disabled = pkitypes.KeyIsDisabled, &pkitypes.KeyDisabled{Since: s.o.Now().UTC().Truncate(time.Second), By: who.Name()}
	if err := s.o.Core.RecordControl(who, actionDisable, subject); err != nil {
		return pkitypes.KeyChange{}, err
	}
	err = s.space.Store(ctx, []byte(caspace.DisabledKMSKeyRows+change.KeyID), change.Disabled)
	change.Changed = true
	return change, err
}

// Enable reverses Disable. It does not count objects, so that it is fast in any store.
func (s *Keys) Enable(ctx context.Context, who policy.Principal, r pkitypes.EnableKeyRequest) (pkitypes.KeyEnabling, error) {
	if err := s.mayManage(who, actionEnable); err != nil {
		return pkitypes.KeyEnabling{}, err
	}
	list, err := s.find(ctx, r.Key)
	if err != nil {
		return pkitypes.KeyEnabling{}, err
	}
	k := list.Keys[0]
	answer := pkitypes.KeyEnabling{KeyID: k.KeyID, Number: k.Number, Changed: k.Disabled != nil}
	if !answer.Changed {
		return answer, nil
	}
	if err := s.o.Core.RecordControl(who, actionEnable, k.KeyID); err != nil {
		return pkitypes.KeyEnabling{}, err
	}
	_, err = s.o.Core.Delete(ctx, s.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(caspace.DisabledKMSKeyRows + k.KeyID))})
	return answer, err
}

// quorumWait is how long a decryption waits for a quorum. kube-apiserver waits three seconds.
const quorumWait = time.Second

// checkEnabled returns an error if a key is disabled, and records the attempt. The read is
// linearizable, so that a lagging member does not decrypt with a key that was just disabled. Without
// a quorum, the member's own state decides, because clients must be able to start during an outage.
func (s *Keys) checkEnabled(ctx context.Context, who policy.Principal, id string) error {
	quorum, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	kv, err := s.space.Get(quorum, []byte(caspace.DisabledKMSKeyRows+id), false)
	if err != nil {
		kv, err = s.space.Get(ctx, []byte(caspace.DisabledKMSKeyRows+id), true)
	}
	if err != nil || kv == nil {
		return err
	}
	s.refusals.add(id, kv.CreateRevision, s.o.Now())
	// kube-apiserver logs the hint, because the plugin adds it to the message.
	refusal := errDisabled.WithHint("to make the data readable again, run: holdfast kms enable %s", id)
	s.o.Core.RecordRefusedUse(who, actionDecrypt, id, refusal)
	return refusal
}

// refusalMemory is how long a member reports refused decryptions after the last attempt.
const refusalMemory = time.Hour

// Refusal counts the decryptions that one member refused because a key was disabled.
type Refusal struct {
	KeyID    string    `json:"keyID"`
	Revision int64     `json:"revision"` // when the key was disabled
	Count    int64     `json:"count"`
	Last     time.Time `json:"last"`
}

// refusals holds at most one Refusal for each key of the cluster.
type refusals struct {
	mu    sync.Mutex // leaf lock
	byKey map[string]Refusal
}

func (r *refusals) add(id string, revision int64, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := Refusal{KeyID: id, Revision: revision, Count: 1, Last: now}
	if have := r.byKey[id]; have.Revision == revision {
		next.Count += have.Count
	}
	r.byKey[id] = next
}

// Refusals returns the decryptions that this member has recently refused.
func (s *Keys) Refusals() []Refusal {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	now := s.o.Now()
	maps.DeleteFunc(s.refusals.byKey, func(_ string, r Refusal) bool { return now.Sub(r.Last) > refusalMemory })
	return slices.Collect(maps.Values(s.refusals.byKey))
}

// Unresolved sums the refusals of several members by key, and omits the keys that have been enabled
// since. It reads the local state, so it works without a quorum.
func (s *Keys) Unresolved(ctx context.Context, all []Refusal) ([]Refusal, error) {
	if len(all) == 0 {
		return nil, nil
	}
	disabled, err := s.rowsBelow(ctx, caspace.DisabledKMSKeyRows, true)
	if err != nil {
		return nil, err
	}
	var sums []Refusal
	for _, id := range slices.Sorted(maps.Keys(disabled)) {
		sum := Refusal{KeyID: id, Revision: disabled[id].CreateRevision}
		for _, r := range all {
			if r.KeyID != id || r.Revision != sum.Revision {
				continue
			}
			if sum.Count += r.Count; r.Last.After(sum.Last) {
				sum.Last = r.Last
			}
		}
		if sum.Count > 0 {
			sums = append(sums, sum)
		}
	}
	return sums, nil
}
