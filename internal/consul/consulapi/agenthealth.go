package consulapi

import (
	"net/http"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// localHealth is the health of one local service.
type localHealth struct {
	AggregatedStatus string
	Service          agentService
	Checks           []consultypes.Check
}

// localHealths returns the health of the matching local services, sorted by ID. Node-level checks
// apply to every service.
func (c *call) localHealths(match func(s *agentService) bool) []localHealth {
	checks := c.localChecks()
	out := []localHealth{}
	for _, s := range c.api.o.Agent.Services() {
		w := c.api.wireOwnService(&s.Service)
		if !match(&w) {
			continue
		}
		h := localHealth{Service: w, Checks: []consultypes.Check{}}
		for _, k := range checks {
			if k.ServiceID == "" || k.ServiceID == w.ID {
				h.Checks = append(h.Checks, k)
			}
		}
		h.AggregatedStatus = aggregated(h.Checks) // hidden checks count, so that a load balancer sees the true status
		if c.caller.MayRead(policy.Service, w.Service) {
			h.Checks = slices.DeleteFunc(h.Checks, func(k consultypes.Check) bool { return !c.showsCheck(&k) })
		}
		out = append(out, h)
	}
	return out
}

// healthCode maps a health status to an HTTP status code for load balancers.
func healthCode(status string) int {
	switch status {
	case "passing":
		return http.StatusOK
	case "warning":
		return http.StatusTooManyRequests
	}
	return http.StatusServiceUnavailable
}

// writeHealth writes a health status as JSON with details, or as a single word with ?format=text.
func (c *call) writeHealth(code int, reason, word string, v any) error {
	c.w.Header().Set("X-Consul-Reason", reason)
	text := c.query.Get("format") == "text"
	switch c.query.Get("format") {
	case "", "json", "text":
	default:
		return refuse(http.StatusBadRequest, "Invalid format: must be json or text")
	}
	if !c.has("format") && strings.HasPrefix(c.r.Header.Get("Accept"), "text/plain") {
		text = true
	}
	if text {
		c.w.Header().Set("Content-Type", "text/plain")
		c.w.WriteHeader(code)
		_, err := c.w.Write([]byte(word))
		return ignoreWriteError(err)
	}
	return c.json(code, v)
}

func (c *call) agentHealthByID() error {
	if err := c.needName("Missing serviceID"); err != nil {
		return err
	}
	found := c.localHealths(func(s *agentService) bool { return s.ID == c.name })
	if len(found) == 0 {
		return c.writeHealth(http.StatusNotFound, headerText("ServiceId "+c.name+" not found"), "ServiceId "+c.name+" not found", nil)
	}
	if err := c.require(policy.Read, policy.Service, found[0].Service.Service); err != nil {
		return err
	}
	status := found[0].AggregatedStatus
	return c.writeHealth(healthCode(status), status, status, found[0])
}

func (c *call) agentHealthByName() error {
	if err := c.needName("Missing service Name"); err != nil {
		return err
	}
	if err := c.require(policy.Read, policy.Service, c.name); err != nil {
		return err
	}
	found := c.localHealths(func(s *agentService) bool { return s.Service == c.name })
	if len(found) == 0 {
		reason := "ServiceName " + c.name + " Not Found"
		return c.writeHealth(http.StatusNotFound, headerText(reason), reason, found)
	}
	status := "passing"
	for _, h := range found {
		if healthRank(h.AggregatedStatus) > healthRank(status) {
			status = h.AggregatedStatus
		}
	}
	return c.writeHealth(healthCode(status), status, status, found)
}

func healthRank(status string) int {
	switch status {
	case "passing":
		return 0
	case "warning":
		return 1
	case "maintenance":
		return 3
	}
	return 2
}

// headerText sanitizes client-supplied text for use in a header.
func headerText(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s)
}
