package applycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	storestate "holdfast.dev/holdfast/internal/store/state"
)

// neededLevel ensures that every member records what an admin withdraws by hand.
const neededLevel = storestate.AgentLevel

const quotaLevel = storestate.QuotaLevel

// checkLevel refuses the named operations below neededLevel.
func (s *state) checkLevel(operations string) error {
	if s.level >= neededLevel {
		return nil
	}
	return fmt.Errorf("%s need feature level %d, but the cluster has level %d; upgrade all members, and run `holdfast upgrade finish`", operations, neededLevel, s.level)
}

const (
	defaultWait = 2 * time.Minute
	// setupWait is how long a new or restored cluster gets to raise its feature level and to apply
	// cluster.backup. An older cluster may never do either.
	setupWait = 10 * time.Second
)

// await waits until the cluster can serve the requests for f, and prints each new reason to log.
func await(ctx context.Context, c api.Caller, f *file, limit time.Duration, log io.Writer) error {
	start, down, reported := time.Now(), time.Now(), ""
	for range wait.NowAndEvery(ctx, time.Second) {
		reason, err := pendingSetup(ctx, c, f)
		switch {
		case err == nil && (reason == "" || time.Since(down) >= setupWait):
			return nil
		case err == nil:
		case !temporary(err) || limit == 0 || ctx.Err() != nil:
			return err
		case time.Since(start) >= limit:
			return fmt.Errorf("the cluster is not ready after %s (--wait): %w", limit, err)
		default:
			why := err.Error()
			if errors.Is(err, contexts.ErrNone) {
				why = "this host has no running member yet; `holdfast status` shows what a started host waits for"
			} else if status, err := api.Status.Call(ctx, c, api.None{}); err == nil && len(status.Needs) > 0 {
				why = status.Needs[0].What
			}
			down, reason = time.Now(), fmt.Sprintf("up to %s for the cluster: %s", limit, why)
		}
		if reason != reported {
			reported = reason
			fmt.Fprintln(log, "waiting", cmdutil.Printable(reason))
		}
	}
	return ctx.Err()
}

// pendingSetup describes what the cluster may be about to set up by itself, or returns "".
func pendingSetup(ctx context.Context, c api.Caller, f *file) (string, error) {
	s, err := readState(ctx, c)
	switch {
	case err != nil:
		return "", err
	case s.level < neededLevel:
		return fmt.Sprintf("up to %s for feature level %d", setupWait, neededLevel), nil
	case s.level < quotaLevel && len(f.Quotas.Etcd)+len(f.Quotas.ConsulKV) > 0:
		return fmt.Sprintf("up to %s for feature level %d", setupWait, quotaLevel), nil
	case f.Backup == nil || s.backups.Schedule != nil:
		return "", nil
	}
	status, err := api.Status.Call(ctx, c, api.None{})
	if err != nil || status.Generation == "" { // only a cluster with a member list has a generation
		return "", err
	}
	return fmt.Sprintf("up to %s for the members to apply cluster.backup", setupWait), nil
}

// temporary reports whether err can be caused by a member or a cluster that is starting.
func temporary(err error) bool {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, adminclient.ErrEndpoint) || errors.As(err, new(admintypes.ModeError)) {
		return false
	}
	return errors.Is(err, contexts.ErrNone) || errors.Is(err, fault.ErrLearner) || fault.From(err).Kind == fault.Unavailable
}
