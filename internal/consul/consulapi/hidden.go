package consulapi

import (
	"log/slog"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// hiddenEvery is the minimum interval between two log messages about the same permission.
const hiddenEvery = 10 * time.Second

// HiddenLog logs that results were hidden from a client, because a missing permission otherwise
// looks like missing data. The zero value is ready to use.
type HiddenLog struct {
	mu     sync.Mutex // leaf lock
	spaces map[policy.Space]hiddenCount
}

type hiddenCount struct {
	next    time.Time
	skipped int
}

// Note logs that the read permission in space hid a result, unless Note has done so recently. args
// describe the request.
func (h *HiddenLog) Note(log *slog.Logger, now time.Time, space policy.Space, args ...any) {
	h.mu.Lock()
	if h.spaces == nil {
		h.spaces = map[policy.Space]hiddenCount{}
	}
	count := h.spaces[space]
	due := !now.Before(count.next)
	if due {
		h.spaces[space] = hiddenCount{next: now.Add(hiddenEvery)}
	} else {
		h.spaces[space] = hiddenCount{count.next, count.skipped + 1}
	}
	h.mu.Unlock()
	if due {
		log.Info("hid results that the caller may not read", append([]any{"missing-permission", space.String() + ":read", "similar", count.skipped}, args...)...)
	}
}

// noteHidden logs that the response lacks results. If tell is set, the client is told as well.
func (c *call) noteHidden(space policy.Space, tell bool) {
	if space == policy.NoSpace {
		return
	}
	if tell {
		c.w.Header().Set("X-Consul-Results-Filtered-By-Acls", "true")
	}
	caller := "the request's token"
	switch {
	case !c.api.o.Tokens.Used():
		caller = c.who.String()
	case c.token == "":
		caller = c.slot.Describe()
	}
	c.api.hidden.Note(c.api.o.Log, time.Now(), space, "endpoint", c.endpoint, "caller", caller, "remote-addr", c.r.RemoteAddr)
}

// shows reports whether a list of this agent may include the object with the given name.
func (c *call) shows(space policy.Space, name string) bool {
	if c.caller.MayRead(space, name) {
		return true
	}
	if !c.hid {
		c.hid = true
		c.noteHidden(space, c.caller.LearnsOfFiltering())
	}
	return false
}
