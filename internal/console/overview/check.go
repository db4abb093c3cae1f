package overview

import (
	"context"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/console/web"
)

// checkRest is the longest time for which a check without problems is reused.
const checkRest = 30 * time.Second

// checkPart is the data of the template "backup-check".
type checkPart struct {
	Problems []string
	Covered  time.Time
	Opened   time.Time // see backuptypes.Progress
	Checked  time.Time // when the check of the files began; zero if it has no result yet
}

// backupCheck shows the result of `holdfast backup status --check`. That check can be slow, so its
// result is shared. The leader's status is cheap, so each request reads it, and discards a check
// that the status contradicts.
func (s *section) backupCheck(r *web.Request) (web.View, error) {
	status, err := backupStatus(r)
	if err != nil {
		return web.View{}, err
	}
	known := status.KnownProblems()

	patience := slowWait
	if len(known) > 0 {
		patience = time.Second // A stalled destination must not delay the warning.
	}
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	c := s.currentCheck(ctx, r.Cluster, &status)

	if len(known) > 0 && (c == nil || c.err != nil) {
		return web.View{Template: "backup-check", Data: checkPart{Problems: known}, Refresh: time.Second}, nil
	}
	return slowView(c, "The check of the backups", func(checked *backuptypes.Checked) web.View {
		part := checkPart{Problems: checked.Problems, Checked: c.began}
		if checked.Progress != nil {
			part.Covered = checked.Progress.Covered
		}
		if status.Progress != nil {
			part.Opened = status.Progress.Opened
		}
		return web.View{Template: "backup-check", Data: part, Refresh: statusEvery}
	}), nil
}

// currentCheck returns a recent check that agrees with status, or nil if there is none when ctx ends.
func (s *section) currentCheck(ctx context.Context, cluster api.Caller, status *backuptypes.Status) *call[*backuptypes.Checked] {
	agrees := func(c *call[*backuptypes.Checked]) bool { return c.err != nil || sameState(&c.value.Status, status) }
	reuse := func(c *call[*backuptypes.Checked]) bool {
		if len(c.value.Problems) > 0 {
			return agrees(c) && c.resting(failureRest)
		}
		return agrees(c) && c.resting(checkRest)
	}

	c, _ := s.check.get(ctx, reuse, func(ctx context.Context) (*backuptypes.Checked, error) {
		checked, err := api.CheckBackups.Call(ctx, cluster, api.None{})
		if err == nil {
			s.problems.Store(strings.Join(checked.Problems, "\n"))
		}
		return &checked, err
	})
	if c == nil || !agrees(c) { // The state has changed during the call.
		return nil
	}
	return c
}

// checkedProblems returns the problems that the latest check has found, as one text.
func (s *section) checkedProblems() string {
	problems, _ := s.problems.Load().(string)
	return problems
}

// sameState reports whether nothing but incremental backups happened between two statuses.
func sameState(a, b *backuptypes.Status) bool {
	if a.Cluster != b.Cluster || a.Recovery.Code != b.Recovery.Code || !slices.Equal(a.KnownProblems(), b.KnownProblems()) {
		return false
	}
	if a.Progress == nil || b.Progress == nil {
		return true // The problems have shown that both lack a schedule, or both lack a leader.
	}
	return a.Schedule.To == b.Schedule.To && a.Progress.Base == b.Progress.Base && a.Progress.Broken.Equal(b.Progress.Broken)
}
