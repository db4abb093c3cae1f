package agent

import "time"

// seenKind begins the names of documents with results of checks. In older versions only TTL checks had one.
const seenKind = "ttl"

// observation is the last result of a check. After a restart it is the check's status.
type observation struct {
	Status  string
	Output  string
	Since   time.Time // when it was stored; older versions compute the end of the TTL from it
	Expires time.Time // when a TTL check becomes critical without another update
	Service *string   // the service of the check, empty for one of the node; nil: an older version stored it
}

// seeLocked records that the status in c.c is a result of the check.
func (a *Agent) seeLocked(c *check) {
	switch {
	case c.c.Status != Critical:
		c.dead = time.Time{}
	case c.dead.IsZero():
		c.dead = a.o.Now()
	}
	c.seen = true
}

// keepSeen stores the result of a check if its status differs from the stored one. For a TTL check it also stores the new expiry time after
// each quarter of the TTL, so after a restart the check may expire that much too early. With all, it also stores a changed output.
func (a *Agent) keepSeen(c *check, all bool) error {
	now := observation{Status: c.c.Status, Output: c.c.Output, Since: a.o.Now(), Expires: c.expires, Service: &c.def.ServiceID}
	later := now.Expires.Sub(c.kept.Expires)
	late := c.def.TTL > 0 && (later >= time.Duration(c.def.TTL)/4 || later < 0)
	if !c.seen || now.Status == c.kept.Status && !late && !(all && now.Output != c.kept.Output) {
		return nil
	}
	if err := a.save(keptName(seenKind, c.def.ID), now); err != nil {
		return err
	}
	c.kept = now
	return nil
}

// keepAllSeen stores the last results when the agent stops.
func (a *Agent) keepAllSeen() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range known(a.mu.checks) {
		if err := a.keepSeen(a.mu.checks[id], true); err != nil {
			a.o.Log.Error("the last results of the checks cannot be stored", "error", err)
			return
		}
	}
}

// restore sets the stored result of a check. A TTL check that has expired meanwhile becomes critical.
func (c *check) restore(a *Agent) {
	var kept observation
	ok, err := a.restored(keptName(seenKind, c.def.ID), &kept)
	if err != nil {
		a.o.Log.Warn("the stored result of a check is lost; it begins with its initial status", "check", c.def.ID, "error", err)
	}
	if !ok || !validStatus(kept.Status) || kept.Service != nil && *kept.Service != c.def.ServiceID {
		return
	}
	c.seen, c.kept, c.c.Status, c.c.Output = true, kept, kept.Status, kept.Output
	if c.def.TTL == 0 || kept.Expires.IsZero() { // if it has a TTL, the TTL begins now
		return
	}
	c.expires = kept.Expires
	if longest := a.o.Now().Add(time.Duration(c.def.TTL)); c.expires.After(longest) { // the stored time is from a longer TTL or from a clock that was ahead
		c.expires = longest
	}
	if !kept.Expires.After(a.o.Now()) && kept.Status != Critical {
		c.c.Status, c.c.Output = Critical, cut(ttlExpired(kept.Output), c.def.OutputMaxSize)
	}
}
