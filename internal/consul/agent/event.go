package agent

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	maxEvents    = 256
	eventVersion = 1
)

// ring holds the most recent user events.
type ring struct {
	mu      sync.Mutex
	events  []Event // oldest first
	changed chan struct{}
}

func newRing() *ring { return &ring{changed: make(chan struct{})} }

func (r *ring) add(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
	if over := len(r.events) - maxEvents; over > 0 {
		r.events = slices.Delete(r.events, 0, over)
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *ring) list(name string) (events []Event, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	events = []Event{}
	for _, e := range r.events {
		if name == "" || e.Name == name {
			events = append(events, e)
		}
	}
	return events, r.changed
}

// eventIndex returns the index that Consul's clients compute from an event's ID: the XOR of the two
// halves of the UUID.
func eventIndex(id string) uint64 {
	digits := strings.ReplaceAll(id, "-", "")
	if len(digits) != 32 {
		return 1
	}
	lower, err1 := strconv.ParseUint(digits[:16], 16, 64)
	upper, err2 := strconv.ParseUint(digits[16:], 16, 64)
	if err1 != nil || err2 != nil || lower == upper {
		return 1
	}
	return lower ^ upper
}

// FireEvent broadcasts a user event to all agents, including the local agent, and returns the event
// with its ID set.
func (a *Agent) FireEvent(e Event) (Event, error) {
	if a.gossip == nil {
		return Event{}, noGossip()
	}
	switch {
	case e.Name == "":
		return Event{}, invalid("User event missing name")
	case e.TagFilter != "" && e.ServiceFilter == "":
		return Event{}, invalid("Cannot provide tag filter without service filter")
	}
	for _, f := range []struct{ what, filter string }{{"node", e.NodeFilter}, {"service", e.ServiceFilter}, {"tag", e.TagFilter}} {
		if _, err := regexp.Compile(f.filter); err != nil {
			return Event{}, invalid("Invalid %s filter: %v", f.what, err)
		}
	}
	id := a.randomBytes(16)
	text := hex.EncodeToString(id)
	e.ID = strings.Join([]string{text[:8], text[8:12], text[12:16], text[16:20], text[20:]}, "-")
	e.Version, e.LTime = eventVersion, 0
	wire, err := json.Marshal(wireEvent{ID: e.ID, Payload: e.Payload, Node: e.NodeFilter, Service: e.ServiceFilter, Tag: e.TagFilter, Version: e.Version})
	if err != nil {
		return Event{}, err
	}
	if size := len(eventPrefix) + len(e.Name) + len(wire); size > maxEventSize-64 { // serf's limit includes its framing
		return Event{}, &Error{Kind: fault.Invalid, Text: fmt.Sprintf("user event exceeds limit of %d bytes before encoding", maxEventSize-64), Hint: "store the payload in the KV store and send only its key"}
	}
	if err := a.gossip.serf.UserEvent(eventPrefix+e.Name, wire, false); err != nil {
		return Event{}, &Error{Kind: fault.Unavailable, Text: err.Error()}
	}
	return e, nil
}

// wireEvent is the gossip encoding of a user event. The event name is carried in the name of the
// serf event.
type wireEvent struct {
	ID      string
	Payload []byte `json:",omitempty"`
	Node    string `json:",omitempty"`
	Service string `json:",omitempty"`
	Tag     string `json:",omitempty"`
	Version int
}

// receive handles an event from gossip, and records it if its filters match this agent.
func (a *Agent) receive(name string, ltime uint64, data []byte) {
	name, ok := strings.CutPrefix(name, eventPrefix)
	var w wireEvent
	if !ok || json.Unmarshal(data, &w) != nil {
		a.o.Log.Warn("dropping malformed user event", "event", name)
		return
	}
	e := Event{ID: w.ID, Name: name, Payload: w.Payload, NodeFilter: w.Node, ServiceFilter: w.Service, TagFilter: w.Tag, Version: w.Version, LTime: ltime}
	if w.Version == eventVersion && a.matches(e) {
		a.events.add(e)
	}
}

// matches reports whether an event's filters match this agent. A filter that does not compile
// matches no agent.
func (a *Agent) matches(e Event) bool {
	match := func(filter, text string) bool {
		re, err := regexp.Compile(filter)
		return err == nil && re.MatchString(text)
	}
	if e.NodeFilter != "" && !match(e.NodeFilter, a.o.Node.Name) {
		return false
	}
	if e.ServiceFilter == "" {
		return true
	}
	for _, s := range a.Services() {
		if match(e.ServiceFilter, s.Name) && (e.TagFilter == "" || slices.ContainsFunc(s.Tags, func(tag string) bool { return match(e.TagFilter, tag) })) {
			return true
		}
	}
	return false
}

// Events returns up to 256 of the most recent events, oldest first, and a channel that is closed
// when the next event arrives. If name is not empty, only events with that name are returned.
func (a *Agent) Events(name string) ([]Event, <-chan struct{}) { return a.events.list(name) }

// EventsIndex returns the index of a list of events, which is derived from the last event.
func EventsIndex(events []Event) uint64 {
	if len(events) == 0 {
		return 1
	}
	return eventIndex(events[len(events)-1].ID)
}
