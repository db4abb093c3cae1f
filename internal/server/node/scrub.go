package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/security/seal"
)

// scrubPause is the interval between scrubs.
const scrubPause = time.Hour

// scrub periodically reads every encrypted file at a limited rate, to detect corruption before the
// data is needed. Corruption is logged, counted in a metric and shown in the status. If a state
// file is corrupt, the member replaces its state with a copy from another member. If any other file
// is corrupt, the member keeps running. Corrupt data is never served, because reading corrupt data
// stops the member.
func (r *repairs) scrub(metrics *prometheus.Registry) {
	gauge := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_damaged_files", Help: "The number of files in the data directory that failed verification in the last scrub.",
	}, func() float64 { return float64(r.corruptFiles.count()) })
	if err := metrics.Register(gauge); err != nil {
		r.life.log.Warn("failed to register the scrub metric", "error", err)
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
		r.corruptFiles.add(f.Path)
		hint := scrubHint
		if r.keeper.Scrubbed(r.disk.store, f) && len(r.replica.Status().Peers) > 0 {
			hint = "the member will automatically replace its state with a copy from another member"
		}
		r.life.log.Error("the scrub found a corrupt file", "path", f.Path, "offset", f.Offset, "kind", f.Kind, "error", f.Err, "hint", hint)
	})
	if r.life.ctx.Err() != nil {
		return
	}
	if err != nil {
		r.life.log.Warn("the scrub was interrupted", "error", err)
		return
	}
	r.corruptFiles.set(found)
	r.life.log.Debug("the scrub finished", "damaged", len(found))
}

const scrubHint = "the member will exit when it needs the corrupt data. Before that happens, remove it from its cluster, move the data directory away and join it as a new member. " +
	"If this member is the only member, add a second member first, or copy the data with a client"
