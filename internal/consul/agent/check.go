package agent

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// check is a locally registered health check. Its definition is immutable; the other fields are
// guarded by Agent.mu.
type check struct {
	def   *CheckDefinition
	local bool // defined in the configuration
	c     catalog.Check

	hasResult     bool        // the status is an actual result, not the initial status
	stored        observation // last persisted result
	criticalSince time.Time   // start of the current run of critical results since registration or startup; zero if none
	deferUntil    time.Time   // deadline for syncing a deferred output change; zero if none
	expires       time.Time   // expiry time of a TTL check
	updater       string      // ACL token of the last TTL update; not persisted
	synced        bool
	rev           uint64 // incremented on every change to c, so that a write can detect that it is stale

	successes, failures int // consecutive results

	cancel    context.CancelFunc // stops the check's goroutine; nil if it is not running
	heartbeat chan struct{}      // signals a TTL update; capacity 1
}

func (c *check) touch() {
	c.synced = false
	c.rev++
}

// probe runs a health check once.
type probe func(ctx context.Context) (status, output string)

// startLocked starts the goroutine of a check if the agent is running and the check has none yet.
func (a *Agent) startLocked(c *check) {
	if a.mu.running == nil || c.cancel != nil || c.c.Type == typeMaintenance {
		return
	}
	ctx, cancel := context.WithCancel(a.mu.running)
	c.cancel = cancel
	switch c.c.Type {
	case typeTTL:
		c.heartbeat = make(chan struct{}, 1)
		if c.expires.IsZero() {
			c.expires = a.o.Now().Add(time.Duration(c.def.TTL))
		}
		a.runners.Go(func() { a.runTTL(ctx, c) })
	case typeAlias:
		a.runners.Go(func() { a.runAlias(ctx, c) })
	default:
		p := a.probe(c.def)
		a.runners.Go(func() { a.runProbe(ctx, c, p) })
	}
}

func (a *Agent) stopLocked(c *check) {
	if c.cancel != nil {
		c.cancel()
		c.cancel = nil
	}
}

// runProbe calls the probe once per interval. The first call is delayed by a random fraction of the
// interval, so that checks registered together do not run at the same time.
func (a *Agent) runProbe(ctx context.Context, c *check, p probe) {
	interval := max(time.Duration(c.def.Interval), minInterval)
	for pause := a.stagger(interval); wait.For(ctx, pause); pause = interval {
		status, output := p(ctx)
		if ctx.Err() != nil {
			return
		}
		a.applyThresholds(c, status, output)
	}
}

// applyThresholds counts a result and changes the status once the threshold of consecutive
// successes or failures is reached.
func (a *Agent) applyThresholds(c *check, status, output string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	enough := true
	if status == Passing || status == Warning {
		c.successes++
		c.failures = 0
		if c.successes < c.def.SuccessBeforePassing && c.c.Status != status {
			status, enough = c.c.Status, false
		}
	} else {
		c.failures++
		c.successes = 0
		warn := cmp.Or(c.def.FailuresBeforeWarning, c.def.FailuresBeforeCritical)
		if c.failures < c.def.FailuresBeforeCritical {
			status, enough = c.c.Status, false
			if c.failures >= warn && status != Critical {
				status, enough = Warning, true
			}
		}
	}
	a.reportLocked(c, status, output, enough)
}

// reportLocked sets the result of a check. A status change is synced to the catalog immediately,
// and an output change after UpdateInterval. If enough is false, the threshold of consecutive
// results has not been reached and status is the previous status.
func (a *Agent) reportLocked(c *check, status, output string, enough bool) {
	if a.mu.checks[c.def.ID] != c {
		return
	}
	if a.setResultLocked(c, status, truncateOutput(output, c.def.OutputMaxSize)) {
		a.wake()
	}
	if enough {
		a.markResultLocked(c)
		a.mu.persistLog.report(a.o.Log, a.persistResult(c, false), true, "failed to persist check results; checks will start with stale results after a restart",
			"resumed persisting check results")
	}
}

// setResultLocked stores the result in c and reports whether the sync loop has something to write.
func (a *Agent) setResultLocked(c *check, status, output string) bool {
	if c.c.Status == status && c.c.Output == output {
		return false
	}
	now := a.o.Now()
	same := c.c.Status == status
	c.c.Status, c.c.Output = status, output
	c.rev++
	a.changedLocked()
	if same {
		if a.o.UpdateInterval == 0 || !c.hasResult && status != Passing { // immediately publish why a new service is unhealthy
			c.synced = false
		} else if c.synced && c.deferUntil.IsZero() {
			c.deferUntil = now.Add(a.o.UpdateInterval/2 + a.stagger(a.o.UpdateInterval))
		}
		return true
	}
	c.deferUntil, c.synced = time.Time{}, false
	a.o.Log.Info("check status changed", "check", c.def.ID, "service", c.def.ServiceID, "status", status)
	return true
}

// truncateOutput truncates output that exceeds the size limit and appends a note with its original
// size.
func truncateOutput(output string, size int) string {
	size = outputLimit(size)
	if len(output) <= size {
		return output
	}
	return fmt.Sprintf("%s ... (captured %d of %d bytes)", output[:size], size, len(output))
}

// UpdateTTL sets the status of a TTL check and resets its TTL. status must be passing, warning or
// critical.
func (a *Agent) UpdateTTL(ctx context.Context, by Requester, id, status, output string) error {
	if !validStatus(status) {
		return invalid("Invalid check status: '%s'", status)
	}
	a.mu.Lock()
	c, ok := a.mu.checks[id]
	if !ok {
		a.mu.Unlock()
		return unknownCheck(id)
	}
	if err := a.permitOwnerLocked(by, c.c.ServiceID); err != nil {
		a.mu.Unlock()
		return err
	}
	if c.c.Type != typeTTL {
		a.mu.Unlock()
		return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("CheckID %q does not have associated TTL", id)}
	}
	c.updater = by.Token()
	before := c.c.Status
	a.setResultLocked(c, status, truncateOutput(output, c.def.OutputMaxSize))
	c.expires = a.o.Now().Add(time.Duration(c.def.TTL))
	wait.Signal(c.heartbeat)
	a.markResultLocked(c)
	err := a.persistResult(c, false)
	a.mu.Unlock()
	if err != nil {
		a.wake() // sync the result even though it was not persisted
		return err
	}
	if before != status {
		a.syncNow(ctx)
	} else {
		a.wake()
	}
	return nil
}

// runTTL marks a TTL check critical if it is not updated before the TTL expires.
func (a *Agent) runTTL(ctx context.Context, c *check) {
	a.mu.Lock()
	left := c.expires.Sub(a.o.Now())
	a.mu.Unlock()
	t := time.NewTimer(max(left, 0))
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.heartbeat:
		case <-t.C:
		}
		a.mu.Lock()
		left, output := c.expires.Sub(a.o.Now()), c.c.Output
		expired := left <= 0 && a.mu.checks[c.def.ID] == c
		if expired {
			c.expires = a.o.Now().Add(time.Duration(c.def.TTL)) // keeps the timer from firing again immediately
			left = time.Duration(c.def.TTL)
			if c.c.Status != Critical {
				a.setResultLocked(c, Critical, truncateOutput(ttlExpired(output), c.def.OutputMaxSize))
				a.wake()
			}
			a.markResultLocked(c) // no need to persist: the stored expiry time has the same effect after a restart
		}
		a.mu.Unlock()
		t.Reset(max(left, 0))
	}
}

func ttlExpired(output string) string {
	if output == "" {
		return "TTL expired"
	}
	return "TTL expired (last output before timeout follows): " + output
}

// reapCritical deregisters services with a check that has been critical for longer than its
// DeregisterCriticalServiceAfter. The initial status is ignored, so a service is never removed
// before it has been checked.
func (a *Agent) reapCritical(ctx context.Context) {
	for range wait.Every(ctx, a.o.ReapInterval) {
		a.mu.Lock()
		expired := map[string]string{}
		for id, c := range a.mu.checks {
			after := max(time.Duration(c.def.DeregisterCriticalServiceAfter), minDeregisterAfter)
			if c.def.DeregisterCriticalServiceAfter != 0 && c.def.ServiceID != "" && !c.criticalSince.IsZero() && a.o.Now().Sub(c.criticalSince) > after {
				expired[c.def.ServiceID] = id
			}
		}
		for id, check := range expired {
			err := a.dropServiceLocked(configuration{}, id)
			a.o.Log.Info("deregistered service because its check stayed critical", "service", id, "check", check, "error", err)
		}
		a.mu.Unlock()
		if len(expired) > 0 {
			a.wake()
		}
	}
}
