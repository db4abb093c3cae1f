package restore

import (
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A rotation changes the certificates and the keys of a CA together, so they cannot be merged row by
// row. The restore keeps these rows of every later state, and takes each CA from one state.

func readCAs(m *state.Machine) (carryover.CAs, error) {
	rows := carryover.CAs{}
	for _, prefix := range carryover.CAPrefixes() {
		err := caspace.ScanState(m, caspace.Prefix(prefix), func(kv *mvcc.KV) error {
			rows[string(kv.Key)] = cloneNonNil(kv.Value)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// assumeCARow records a write that was requested during a gap, if it is to a row of a CA. A nil value
// is a deletion.
func (found *changes) assumeCARow(key string, value []byte) {
	if !slices.ContainsFunc(carryover.CAPrefixes(), func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
		return
	}
	if found.assumedCAs == nil {
		found.assumedCAs = carryover.CAs{}
	}
	found.assumedCAs[key] = value
}

// laterCAs returns the CAs of the later states that clients may have used, the oldest state first.
// list is as from explain.
func (l *Loaded) laterCAs(steps []changes, list checkpoints) (states []carryover.CAs) {
	restored := list[0]
	for _, found := range steps {
		known := found.after
		if !found.Certain {
			known = found.base
		}
		if known == nil { // no full backup of that history is readable
			known = restored.control
		}
		if !l.mayHaveServed(known.cluster, list) {
			continue
		}

		if found.Certain {
			states = append(states, known.cas)
		} else if found.assumedCAs != nil {
			rows := maps.Clone(known.cas)
			maps.Copy(rows, found.assumedCAs)
			states = append(states, rows)
		}
	}
	return states
}

// mayHaveServed reports whether a cluster may have served the restored cluster's clients after it.
// A relative that the restored cluster has outlived is a test, whose new CAs no client knows.
func (l *Loaded) mayHaveServed(cluster uint64, list checkpoints) bool {
	restored := list[0].cluster
	if cluster == restored {
		return true
	}
	last := list.lastOf(cluster)
	return !l.outlived(cluster) && (last == nil || last.time >= list.lastOf(restored).inUseUntil)
}
