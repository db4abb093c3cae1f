package applycmd

import (
	"context"
	"errors"
	"path"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

type backupEntry struct {
	To       string   `yaml:"to,omitempty"`
	Every    duration `yaml:"every,omitempty"`
	LogEvery duration `yaml:"log-every,omitempty"`
	Keep     duration `yaml:"keep,omitempty"`
	// ShortenFrom names the retention period that Keep may shorten. Unlike a switch, it does not
	// permit a later reduction if it stays in the file.
	ShortenFrom duration `yaml:"shorten-from,omitempty"`
	Absent      bool     `yaml:"absent,omitempty"`
}

func exportBackup(v backuptypes.ScheduleView) backupEntry {
	const second = duration(time.Second)
	return backupEntry{To: v.To, Every: duration(v.Every) * second, LogEvery: duration(v.Log) * second, Keep: duration(v.Keep) * second}
}

// seconds returns nil if the key is not present.
func (d duration) seconds() *int64 {
	if d == 0 {
		return nil
	}
	return new(int64(time.Duration(d) / time.Second))
}

func (p *plan) planBackup(e backupEntry) error {
	at, have := p.file.at("backup"), p.backups.Schedule
	if e.Absent {
		if have != nil || p.backups.Suspended != nil {
			p.add(at, remove, []string{"the existing backups remain"}, call(api.SetSchedule, backuptypes.ScheduleRequest{}))
		}
		return nil
	}
	c := backuptypes.ScheduleChange{Every: e.Every.seconds(), Log: e.LogEvery.seconds(), Keep: e.Keep.seconds(), KeepExisting: true}
	c.ShortenFrom = int64(time.Duration(e.ShortenFrom) / time.Second)
	if e.To != "" && (have == nil || strings.TrimRight(e.To, "/") != strings.TrimRight(have.To, "/")) {
		if blobstore.CheckDestination(e.To) != nil || !blobstore.IsURL(e.To) && !path.IsAbs(e.To) {
			return at.key("to").errorf("expected s3://BUCKET/PREFIX without credentials, or an absolute path on the members")
		}
		c.To = e.To
	}
	want, err := backup.ApplyChange(c, have)
	if err != nil {
		return at.key("to").errorf("specify a destination, because the cluster has no backup schedule")
	}
	if err := backup.CheckSchedule(want); err != nil {
		return at.wrap(err)
	}
	send := changeSchedule(c)
	c.DryRun = true
	p.trials[at.entry()] = changeSchedule(c)
	switch {
	case have == nil && p.backups.Recovery.Code == "":
		return at.errorf("backups need a recovery code; run `holdfast backup recovery create` first")
	case have == nil:
		p.add(at, create, difference(nil, exportBackup(want)), send)
	case want.Keep < have.Keep && e.ShortenFrom != exportBackup(*have).Keep:
		return at.key("keep").errorf("a shorter retention period deletes backups; to confirm that, add shorten-from: %s", backuptypes.DurationText(have.Keep))
	default:
		p.add(at, update, difference(exportBackup(*have), exportBackup(want)), send)
	}
	return nil
}

func changeSchedule(c backuptypes.ScheduleChange) request {
	return func(ctx context.Context, caller api.Caller) error {
		_, err := api.ChangeSchedule.Call(ctx, caller, c)
		if errors.Is(err, backup.ErrKeepNeeded) {
			return backup.ErrKeepNeeded.WithHint("set a longer keep or, to delete the older backups, set keep and give their retention period as shorten-from")
		}
		return err
	}
}
