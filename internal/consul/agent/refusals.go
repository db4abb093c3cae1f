package agent

import (
	"maps"
	"sync"

	"holdfast.dev/holdfast/internal/base/fault"
)

// refusals holds the pending changes that the catalog has refused.
type refusals struct {
	mu      sync.Mutex        // leaf lock
	reasons map[string]string // by unit.what
}

// Refused returns the number of registrations and deregistrations that the catalog has refused, and
// that the agent keeps retrying.
func (a *Agent) Refused() int {
	a.refused.mu.Lock()
	defer a.refused.mu.Unlock()
	return len(a.refused.reasons)
}

// keepOnly forgets the changes that are no longer pending.
func (r *refusals) keepOnly(units []unit) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.reasons) == 0 {
		return
	}
	pending := make(map[string]bool, len(units))
	for _, u := range units {
		pending[u.what] = true
	}
	maps.DeleteFunc(r.reasons, func(what, _ string) bool { return !pending[what] })
}

// noteResult records the final result of writing units. It logs each refusal once, so that one
// refused service does not hide another.
func (a *Agent) noteResult(units []unit, err error) {
	r := &a.refused
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reasons == nil {
		r.reasons = map[string]string{}
	}
	for _, u := range units {
		switch before := r.reasons[u.what]; {
		case err == nil && before != "":
			delete(r.reasons, u.what)
			a.o.Log.Info("the catalog accepted a change that it had refused", "object", u.what)
		case err != nil && continues(err) && before != err.Error():
			r.reasons[u.what] = err.Error()
			args := []any{"object", u.what, "deregistration", !u.op.Verb.Grows(), "error", err}
			if hint := fault.From(err).Hint; hint != "" {
				args = append(args, "hint", hint)
			}
			a.o.Log.Warn("the catalog refused a change; retrying", args...)
		}
	}
}
