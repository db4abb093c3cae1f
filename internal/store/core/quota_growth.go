package core

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file estimates what a request adds to the store, before the request is proposed.
//
// The releases of Consul's locks and semaphores succeed above a quota, although they add versions.
// Each release uses up an acquisition, which the quota does limit, so releases cannot add history
// without end.

const (
	// freeRelease is the size up to which the release of a lock may store any value.
	freeRelease = 1 << 10
	// largestSemaphore is the size up to which the release of a semaphore may store the remaining
	// holders, which is enough for 370 of them. Every release stores the whole list again.
	largestSemaphore = 16 << 10
	// semaphoreName is the name of the entry that lists the holders of a semaphore. Beside it, each
	// holder has locked an entry that is named after its session.
	semaphoreName = ".lock"
	sessionIDLen  = 36
)

// growth returns the most that r can add below the prefix of x, without deletions. exempt is true if
// r only releases locks and semaphores there.
func (x *meter) growth(b *base, r state.Request) (size int64, exempt bool) {
	if state.SpaceOf(r) != x.space {
		return 0, false
	}
	if txn, ok := r.(*state.ConsulTxn); ok {
		return x.growthOfConsulTxn(b, txn)
	}

	size = sumOfPuts(r, func(p *state.Put) int64 {
		if !bytes.HasPrefix(p.Key, x.prefix) {
			return 0
		}
		return mvcc.VersionBytes(p.Key, storedLen(b, x.space, p))
	})
	return size, false
}

// growthOfConsulTxn also counts the releases of a transaction that has other writes. Otherwise, a
// transaction could acquire a lock with an empty value and release it with a large value.
func (x *meter) growthOfConsulTxn(b *base, txn *state.ConsulTxn) (size int64, exempt bool) {
	exempt = true
	for i := range txn.Ops {
		op := &txn.Ops[i]
		writesValue := op.Pair != nil && (op.Verb.Grows() || op.Verb == catalog.KVUnlock)
		if !writesValue || !strings.HasPrefix(op.Pair.Key, string(x.prefix)) {
			continue
		}
		size += mvcc.VersionBytes([]byte(op.Pair.Key), len(op.Pair.Value))
		exempt = exempt && isRelease(b, op)
	}
	return size, exempt
}

// storeCost is like state.Cost, but includes the values that puts with IgnoreValue store again.
func storeCost(b *base, r state.Request) int64 {
	space := state.SpaceOf(r)
	withKeptValues := sumOfPuts(r, func(p *state.Put) int64 {
		return state.Cost(p) + int64(storedLen(b, space, p)-len(p.Value))
	})
	return max(state.Cost(r), withKeptValues)
}

// sumOfPuts adds up the sizes of the puts in r. Of each transaction, it takes the larger branch.
func sumOfPuts(r state.Request, size func(*state.Put) int64) int64 {
	switch r := r.(type) {
	case *state.Encrypted:
		return sumOfPuts(r.Request, size)
	case *state.Put:
		return size(r)
	case *state.Txn:
		return max(sumOfBranch(r.Success, size), sumOfBranch(r.Failure, size))
	}
	return 0
}

func sumOfBranch(branch []state.Op, size func(*state.Put) int64) (sum int64) {
	for i := range branch {
		if op := &branch[i]; op.Put != nil {
			sum += size(op.Put)
		} else if op.Txn != nil {
			sum += sumOfPuts(op.Txn, size)
		}
	}
	return sum
}

// storedLen returns the length of the value in the version that p creates.
func storedLen(b *base, space mvcc.SpaceID, p *state.Put) int {
	if p.IgnoreValue {
		return currentLen(b, space, p.Key)
	}
	return len(p.Value)
}

// currentLen returns the length of a key's stored value. It returns 0 if the state cannot be read,
// because this member then stops or repairs its state, and a quota is not the cause to report.
func currentLen(b *base, space mvcc.SpaceID, key []byte) (length int) {
	_ = b.readStale(b.system, func(m *state.Machine, _ policy.Principal) (err error) {
		length, err = m.Space(space).CurrentLen(m.Engine(), key)
		return err
	})
	return length
}

// isRelease reports whether op releases a lock or a semaphore, and does not also store more data.
func isRelease(b *base, op *catalog.Op) bool {
	switch op.Verb {
	case catalog.KVUnlock:
		length := len(op.Pair.Value)
		return length <= freeRelease || length <= currentLen(b, mvcc.SpaceConsulKV, []byte(op.Pair.Key))
	case catalog.KVCAS:
		var releases bool
		err := b.readStale(b.system, func(m *state.Machine, _ policy.Principal) (err error) {
			releases, err = releasesSemaphore(m, op.Pair)
			return err
		})
		return err == nil && releases
	}
	return false
}

// releasesSemaphore reports whether a check-and-set of next takes a holder off a semaphore's list, or
// is certain to fail because the list has changed.
func releasesSemaphore(m *state.Machine, next *catalog.Pair) (bool, error) {
	directory, isList := strings.CutSuffix(next.Key, semaphoreName)
	if !isList || next.ModifyIndex == 0 || len(next.Value) > largestSemaphore {
		return false, nil
	}

	current, revision, err := currentPair(m, next.Key)
	if err != nil {
		return false, err
	}
	if next.ModifyIndex != current.ModifyIndex {
		// Of two holders that release at once, one must get the answer false, so that it reads the list
		// again. Only an index from the future could still match.
		return next.ModifyIndex <= uint64(revision), nil
	}
	if len(next.Value) >= len(current.Value) || len(current.Value) > 2*largestSemaphore {
		return false, nil
	}

	// A name that anyone can put on the list is no acquisition, so a live holder must leave.
	for _, session := range removedHolders(current.Value, next.Value) {
		if len(session) != sessionIDLen {
			continue
		}
		contender, _, err := currentPair(m, directory+session)
		if err != nil {
			return false, err
		}
		if contender.Session == session {
			return true, nil
		}
	}
	return false, nil
}

// currentPair returns a Consul KV entry, which is zero if it does not exist, and the revision at which
// it was read.
func currentPair(m *state.Machine, key string) (pair catalog.Pair, revision int64, err error) {
	query := mvcc.Query{Span: storage.KeySpan([]byte(key)), NoCount: true}
	page, err := m.Space(mvcc.SpaceConsulKV).Read(m.Engine(), query)
	if err == nil && len(page.KVs) > 0 {
		pair, err = catalog.StoredPair(&page.KVs[0])
	}
	return pair, page.Revision, err
}

// removedHolders compares two values of a semaphore, and returns the sessions that only the first
// value lists. It returns nothing if the second value adds a holder, or is not that of a semaphore.
func removedHolders(before, after []byte) []string {
	removed, _ := semaphoreHolders(before)
	remaining, ok := semaphoreHolders(after)
	if !ok {
		return nil
	}
	for session := range remaining {
		if _, held := removed[session]; !held {
			return nil
		}
		delete(removed, session)
	}
	return slices.Sorted(maps.Keys(removed))
}

// semaphoreHolders decodes the holders of a semaphore. Consul's client writes an object with the
// sessions as keys, and programs that follow Consul's tutorial write an array.
func semaphoreHolders(value []byte) (holders map[string]bool, ok bool) {
	var object struct{ Holders map[string]bool }
	if json.Unmarshal(value, &object) == nil {
		return object.Holders, true
	}

	var array struct{ Holders []string }
	if json.Unmarshal(value, &array) != nil {
		return nil, false
	}
	holders = map[string]bool{}
	for _, session := range array.Holders {
		holders[session] = true
	}
	return holders, true
}
