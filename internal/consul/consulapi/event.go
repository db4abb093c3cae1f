package consulapi

import (
	"context"
	"net/http"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
)

func wireEvent(e agent.Event) agent.Event {
	if len(e.Payload) == 0 {
		e.Payload = nil
	}
	return e
}

func (c *call) eventFire() error {
	if err := c.needName("Missing name"); err != nil {
		return err
	}
	payload, err := c.body(maxBody)
	if err != nil {
		return err
	}
	e, err := c.api.o.Agent.FireEvent(agent.Event{Name: c.name, Payload: payload, NodeFilter: c.query.Get("node"),
		ServiceFilter: c.query.Get("service"), TagFilter: c.query.Get("tag"), Version: 1})
	if err != nil {
		return c.gossipFailed(err)
	}
	return c.ok(wireEvent(e))
}

// eventList returns the most recent events. The index is derived from the ID of the latest event,
// so it identifies that event but is not monotonic.
func (c *call) eventList() error {
	if err := c.parseWaiting(); err != nil {
		return err
	}
	for _, param := range [...]string{"node", "service", "tag", "filter"} {
		if c.query.Get(param) != "" {
			return refuse(http.StatusBadRequest, "Invalid query parameter: %q - events can be filtered only by name", param)
		}
	}
	events, index, changed := c.visibleEvents()
	if c.read.index > 0 && index == c.read.index {
		release, err := c.beginWait()
		if err != nil {
			return err
		}
		defer release()
		ctx, cancel := context.WithTimeout(c.r.Context(), c.api.jittered(c.read.wait))
		defer cancel()
		for index == c.read.index && ctx.Err() == nil {
			if err := c.pause(ctx, changed); err != nil {
				return err
			}
			events, index, changed = c.visibleEvents()
		}
	}
	out := make([]agent.Event, len(events))
	for i := range events {
		out[i] = wireEvent(events[i])
	}
	c.w.Header().Set("X-Consul-Index", strconv.FormatUint(max(index, 1), 10))
	return c.ok(out)
}

// visibleEvents returns the requested events that the caller may read, their index, and a channel
// that is closed when the next event arrives.
func (c *call) visibleEvents() ([]agent.Event, uint64, <-chan struct{}) {
	events, changed := c.api.o.Agent.Events(c.query.Get("name"))
	events = slices.DeleteFunc(events, func(e agent.Event) bool { return !c.shows(policy.Event, e.Name) })
	return events, agent.EventsIndex(events), changed
}
