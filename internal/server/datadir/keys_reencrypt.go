package datadir

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	passPause    = 200 * time.Millisecond // while the logs are starting new segments
	blockedPause = 10 * time.Second
	surveyEvery  = time.Second
	maxFindings  = 100
)

// reencryption is the progress of the background re-encryption. It is guarded by Keys.mu.
type reencryption struct {
	active    bool // its goroutine is running
	paused    bool
	interrupt context.CancelFunc // ends the current pass
	rate      int
	usage     []seal.Usage
	done      int64
	blocked   string
}

func (k *Keys) files() seal.Files {
	return seal.Files{FS: k.d.base, Ring: k.d.ring, Space: k.d.space, Own: func(path string) bool { return ownPath(k.d.dir, path) }}
}

// survey counts the files of each generation. Reencrypt reports the files that cannot be read.
func (k *Keys) survey() {
	usage, _ := k.files().Survey()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reencryption.usage = usage
}

// reencrypt starts the background re-encryption if the keyring has previous generations. A rate
// other than 0 replaces the rate of a re-encryption in progress.
func (k *Keys) reencrypt(rate int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := &k.reencryption
	switch {
	case r.active && rate != 0 && rate != r.rate:
		if r.rate = rate; r.interrupt != nil {
			r.interrupt()
		}
	case !r.active && len(k.d.ring.Generations()) > 1:
		r.active, r.rate, r.done = true, rate, 0
		k.goLocked(k.runPasses)
	}
}

func (k *Keys) runPasses() {
	for k.ctx.Err() == nil {
		done, err := k.onePass()
		k.survey()
		k.mu.Lock()
		r := &k.reencryption
		before, bytes := r.blocked, r.done
		if r.blocked = ""; err != nil {
			r.blocked = err.Error()
		}
		done = done && len(k.d.ring.Generations()) == 1 // another rotation may have begun
		r.active = !done
		k.mu.Unlock()
		pause := passPause
		switch {
		case done:
			k.d.env.Log.Info("re-encrypted every file and destroyed the previous data keys", "generation", k.d.ring.Generation(), "bytes", bytes)
			return
		case err != nil:
			if pause = blockedPause; err.Error() != before {
				k.d.env.Log.Error("re-encryption is blocked; retrying", "error", err)
			}
		}
		wait.For(k.ctx, pause)
	}
}

// onePass runs one pass, unless the work is paused. An interruption is not an error.
func (k *Keys) onePass() (done bool, err error) {
	k.pass.Lock()
	defer k.pass.Unlock()
	ctx, cancel := context.WithCancel(k.ctx)
	defer cancel()
	k.mu.Lock()
	k.reencryption.interrupt = cancel
	paused, rate := k.reencryption.paused, k.rateLocked(k.reencryption.rate)
	k.mu.Unlock()
	if paused {
		return false, nil
	}
	if err := k.checkDirectory(false); err != nil {
		return false, err
	}
	surveyed := time.Now()
	done, err = k.files().Reencrypt(ctx, seal.Pace{BytesPerSecond: rate, Progress: func(n int) {
		k.mu.Lock()
		k.reencryption.done += int64(n)
		k.mu.Unlock()
		if time.Since(surveyed) > surveyEvery {
			k.survey()
			surveyed = time.Now()
		}
	}})
	if ctx.Err() != nil {
		return done, nil
	}
	return done, err
}

// rateLocked returns the rate to use. There is no reason to limit it while no member is running.
func (k *Keys) rateLocked(requested int) int {
	if k.running {
		return requested
	}
	return cmp.Or(requested, Unlimited)
}

// verify starts a verification of every file, unless one is running.
func (k *Keys) verify(rate int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.verification != nil && k.verification.Running {
		return
	}
	v := &admintypes.SealVerification{Started: time.Now().UTC(), Running: true, Findings: []admintypes.SealFinding{}}
	k.verification = v
	edit := func(f func()) {
		k.mu.Lock()
		defer k.mu.Unlock()
		f()
	}
	pace := seal.Pace{BytesPerSecond: k.rateLocked(rate), Progress: func(n int) { edit(func() { v.Bytes += int64(n) }) }}
	k.goLocked(func() {
		err := k.d.scrub(k.ctx, pace, func(f seal.Finding) {
			edit(func() {
				if len(v.Findings) < maxFindings { // State shares the slice, so it is never modified in place
					v.Findings = append(slices.Clip(v.Findings), admintypes.SealFinding{Path: f.Path, Kind: f.Kind, Error: f.Err.Error()})
				}
			})
		})
		edit(func() {
			if v.Running = false; err != nil {
				v.Error = err.Error()
			}
		})
	})
}
