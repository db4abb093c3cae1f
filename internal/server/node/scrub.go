package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/security/seal"
)

// scrubPause is the time between two scrubs.
const scrubPause = time.Hour

// scrub reads every sealed file regularly and slowly, to find damage before the data is needed. It logs damage, counts it in a metric, and status
// shows it. If a file of the state is damaged, the member replaces its state by that of another member. With other damaged files it goes on,
// because damaged data is never served: a read of it stops the member.
func (r *repairs) scrub(metrics *prometheus.Registry) {
	gauge := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_damaged_files", Help: "Files of the data directory that did not verify when the scrub last read them.",
	}, func() float64 { return float64(r.damages.count()) })
	if err := metrics.Register(gauge); err != nil {
		r.life.log.Warn("the scrub's metric cannot be registered", "error", err)
	}
	for r.life.ctx.Err() == nil {
		r.scrubOnce()
		select {
		case <-r.life.ctx.Done():
		case <-time.After(scrubPause):
		}
	}
}

func (r *repairs) scrubOnce() {
	found := map[string]bool{}
	err := r.disk.data.Scrub(r.life.ctx, int(r.disk.config.Seal.ScrubBytesPerSecond), func(f seal.Finding) {
		found[f.Path] = true
		r.damages.add(f.Path)
		hint := scrubHint
		if r.keeper.Scrubbed(r.disk.store, f) && len(r.replica.Status().Peers) > 0 {
			hint = "the member takes a new state from another one by itself"
		}
		r.life.log.Error("the scrub found a damaged file", "path", f.Path, "offset", f.Offset, "kind", f.Kind, "error", f.Err, "hint", hint)
	})
	if r.life.ctx.Err() != nil {
		return
	}
	if err != nil {
		r.life.log.Warn("the scrub was interrupted", "error", err)
		return
	}
	r.damages.set(found)
	r.life.log.Debug("the scrub has read every sealed file", "damaged", len(found))
}

const scrubHint = "the member stops when it needs the damaged data; before that, remove it from its cluster, move the data directory away and let it join as a new member; " +
	"if it is the only member, add a second one first, or copy the data with a client"
