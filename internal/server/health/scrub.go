package health

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/security/seal"
)

// scrubPause is the interval between scrubs.
const scrubPause = time.Hour

// Scrub periodically reads every encrypted file at a limited rate, to detect corruption before the
// data is needed. Corruption is logged, counted in a metric and shown in the status. If a state
// file is corrupt, the member replaces its state with a copy from another member. If any other file
// is corrupt, the member keeps running. Corrupt data is never served, because reading corrupt data
// stops the member.
func (o *Monitor) Scrub(metrics *prometheus.Registry) {
	if o.Config.Seal.ScrubBytesPerSecond <= 0 || !o.Life.AwaitReady() {
		return
	}
	gauge := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_damaged_files", Help: "The number of files in the data directory that failed verification in the last scrub.",
	}, func() float64 { return float64(o.corruptFiles.count()) })
	if err := metrics.Register(gauge); err != nil {
		o.Log.Warn("failed to register the scrub metric", "error", err)
	}
	for o.Life.Ctx.Err() == nil {
		o.scrubOnce()
		select {
		case <-o.Life.Ctx.Done():
		case <-time.After(scrubPause):
		}
	}
}

func (o *Monitor) scrubOnce() {
	found := map[string]bool{}
	err := o.Data.Scrub(o.Life.Ctx, int(o.Config.Seal.ScrubBytesPerSecond), func(f seal.Finding) {
		found[f.Path] = true
		o.corruptFiles.add(f.Path)
		hint := scrubHint
		if o.Keeper.Scrubbed(o.Store, f) && len(o.Replica.Status().Peers) > 0 {
			hint = "the member will automatically replace its state with a copy from another member"
		}
		o.Log.Error("the scrub found a corrupt file", "path", f.Path, "offset", f.Offset, "kind", f.Kind, "error", f.Err, "hint", hint)
	})
	if o.Life.Ctx.Err() != nil {
		return
	}
	if err != nil {
		o.Log.Warn("the scrub was interrupted", "error", err)
		return
	}
	o.corruptFiles.set(found)
	o.Log.Debug("the scrub finished", "damaged", len(found))
}

const scrubHint = "the member will exit when it needs the corrupt data. Before that happens, remove it from its cluster, move the data directory away and join it as a new member. " +
	"If this member is the only member, add a second member first, or copy the data with a client"
