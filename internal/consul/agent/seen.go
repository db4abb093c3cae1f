package agent

import (
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
)

// observation is the last result of a check. It restores the check's status after a restart.
type observation struct {
	Status  string
	Output  string
	Since   time.Time // time of saving; older versions compute the TTL expiry from it
	Expires time.Time // when a TTL check becomes critical unless it is updated
	Service *string   // service ID; empty for a node-level check, nil if written by an older version
}

// markResultLocked records that the status in c.c is an actual check result.
func (a *Agent) markResultLocked(c *check) {
	switch {
	case c.c.Status != Critical:
		c.criticalSince = time.Time{}
	case c.criticalSince.IsZero():
		c.criticalSince = a.o.Now()
	}
	c.hasResult = true
}

// persistResult persists the result of a check if its status differs from the stored status. The
// expiry time of a TTL check is persisted whenever it has advanced by a quarter of the TTL. After a
// restart, a TTL check may therefore expire up to a quarter of its TTL early. If all is set,
// changes to the output are also persisted.
func (a *Agent) persistResult(c *check, all bool) error {
	now := observation{Status: c.c.Status, Output: c.c.Output, Since: a.o.Now(), Expires: c.expires, Service: &c.def.ServiceID}
	later := now.Expires.Sub(c.stored.Expires)
	late := c.def.TTL > 0 && (later >= time.Duration(c.def.TTL)/4 || later < 0)
	if !c.hasResult || now.Status == c.stored.Status && !late && !(all && now.Output != c.stored.Output) {
		return nil
	}
	if err := a.save(documentName(layout.CheckResult, c.def.ID), now); err != nil {
		return err
	}
	c.stored = now
	return nil
}

// persistAllResults persists the latest check results when the agent stops.
func (a *Agent) persistAllResults() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range sortedKeys(a.mu.checks) {
		if err := a.persistResult(a.mu.checks[id], true); err != nil {
			a.o.Log.Error("failed to persist the latest check results", "error", err)
			return
		}
	}
}

// restore loads the stored result of a check. A TTL check that has expired in the meantime becomes
// critical.
func (c *check) restore(a *Agent) {
	var kept observation
	ok, err := a.loadDocument(documentName(layout.CheckResult, c.def.ID), &kept)
	if err != nil {
		a.o.Log.Warn("failed to load the stored check result; using the initial status", "check", c.def.ID, "error", err)
	}
	if !ok || !validStatus(kept.Status) || kept.Service != nil && *kept.Service != c.def.ServiceID {
		return
	}
	c.hasResult, c.stored, c.c.Status, c.c.Output = true, kept, kept.Status, kept.Output
	if c.def.TTL == 0 || kept.Expires.IsZero() { // any TTL starts now
		return
	}
	c.expires = kept.Expires
	if longest := a.o.Now().Add(time.Duration(c.def.TTL)); c.expires.After(longest) { // the TTL was longer or the clock was ahead when the time was stored
		c.expires = longest
	}
	if !kept.Expires.After(a.o.Now()) && kept.Status != Critical {
		c.c.Status, c.c.Output = Critical, truncateOutput(ttlExpired(kept.Output), c.def.OutputMaxSize)
	}
}
