package joining

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// expiryPeriod is how often a member counts its service toward the deletion of etcd's files.
const expiryPeriod = time.Minute

// serviceMeter measures healthy service from periodic samples.
type serviceMeter struct {
	since time.Time // the previous sample, or zero if it was unhealthy
}

// sample returns the healthy service since the previous sample.
func (m *serviceMeter) sample(healthy bool, now time.Time) time.Duration {
	since := m.since
	m.since = time.Time{}
	if healthy {
		m.since = now
	}
	if !healthy || since.IsZero() {
		return 0
	}
	// A process or a virtual machine that was paused has not served meanwhile.
	return min(max(now.Sub(since), 0), expiryPeriod)
}

// ExpireFiles deletes etcd's renamed files once healthy has held for datadir.RetiredLifetime in
// total. It returns when the member stops.
func (e *EtcdDir) ExpireFiles(healthy func() bool) {
	var meter serviceMeter
	var logged string
	e.Life.Every(expiryPeriod, func(context.Context) {
		// Unlike Env.Now, time.Now always has a reading of the monotonic clock.
		served := meter.sample(healthy() && !e.Config.Seal.KeepEtcdFiles, time.Now())
		if err := e.retired().Age(served); err != nil && err.Error() != logged {
			logged = err.Error()
			e.Env.Log.Warn("failed to track or delete etcd's plaintext files; retrying every minute", "error", err)
		}
	})
}

// retired returns etcd's renamed directories. The first call must follow any import.
func (e *EtcdDir) retired() *datadir.Retired {
	e.retiredOnce.Do(func() {
		e.retiredDirs = e.Data.Retired(e.stored.Load().LogDir, e.Config.Bootstrap.WALDir)
	})
	return e.retiredDirs
}

// plaintextAdvice says where etcd's plaintext still is, and when it will be deleted.
func (e *EtcdDir) plaintextAdvice() (advice []admintypes.StatusNeed) {
	const what = "etcd's files were imported and renamed, but still contain its data in plaintext"
	keep := e.Config.Seal.KeepEtcdFiles

	byDate := map[string][]string{}
	for _, dir := range e.retired().List() {
		date := ""
		if !keep {
			date = e.Env.Now().Add(dir.Left).UTC().Format(time.DateOnly)
		}
		byDate[date] = append(byDate[date], shell.Quote(dir.Path))
	}

	for _, date := range slices.Sorted(maps.Keys(byDate)) {
		remove := "run `rm -rf " + strings.Join(byDate[date], " ") + "`"
		if keep {
			advice = append(advice, admintypes.Need(problem.EtcdFilesPlaintext, what+", and --keep-etcd-files keeps them",
				"when you no longer need to roll back to etcd, "+remove))
			continue
		}
		advice = append(advice, admintypes.Need(problem.EtcdFilesPlaintext, what+"; they will be deleted automatically on "+date+" if the cluster stays healthy",
			"to delete them now, "+remove+"\nto keep them for a rollback to etcd, restart the member with --keep-etcd-files"))
	}

	if paths := e.retired().Unreachable(); len(paths) > 0 {
		advice = append(advice, admintypes.Need(problem.EtcdFilesPlaintext,
			"etcd's plaintext may remain in "+strings.Join(paths, ", ")+"; the member follows no symbolic link, enters no other mount, and keeps other files in a --wal-dir",
			"when you no longer need to roll back to etcd, delete etcd's files there, and move any other files elsewhere"))
	}
	return advice
}
