package backup

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func days(n int64) *int64 { return new(n * 24 * 3600) }

func (l *leader) change(c backuptypes.ScheduleChange) *backuptypes.ScheduleResult {
	l.t.Helper()
	r, err := l.ChangeSchedule(l.t.Context(), l.o.System, c)
	if err != nil {
		l.t.Fatalf("%+v: %v", c, err)
	}
	return r
}

func TestChangeOnlyWhatIsGiven(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	if _, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{Keep: days(1)}); !errors.Is(err, errNoSchedule) {
		t.Errorf("without a schedule: %v", err)
	}
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	recipient := key.Recipient().String()
	for _, step := range []struct {
		change backuptypes.ScheduleChange
		want   string
	}{
		{backuptypes.ScheduleChange{To: "/a", Keep: days(90), Recipients: []string{recipient}}, "/a --every 1d --log-every 5s --keep 90d --recipient " + recipient},
		{backuptypes.ScheduleChange{To: "/a"}, "/a --every 1d --log-every 5s --keep 90d --recipient " + recipient},
		{backuptypes.ScheduleChange{Every: days(2), Log: new(int64(60))}, "/a --every 2d --log-every 1m --keep 90d --recipient " + recipient},
		{backuptypes.ScheduleChange{To: "/b c", Recipients: []string{}}, "'/b c' --every 2d --log-every 1m --keep 90d"},
	} {
		l.change(step.change)
		row, err := l.space.Get(t.Context(), []byte(caspace.ScheduleRow), false)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ScheduleCommand(row.Value); err != nil || got != "holdfast backup schedule "+step.want {
			t.Errorf("after %+v: %s, %v; want %s", step.change, got, err, step.want)
		}
	}
	if _, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{Keep: days(0)}); err == nil {
		t.Error("--keep 0 is accepted")
	}
}

func TestChangeKeepsCredentials(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	var opened []string
	l.open = func(place string, getenv func(string) string) (blobstore.Store, error) {
		opened = append(opened, place+" "+getenv("AWS_ACCESS_KEY_ID"))
		return l.store, nil
	}
	const one, two = "s3://b/x?endpoint=https://one", "s3://b/x?endpoint=https://two"
	l.change(backuptypes.ScheduleChange{To: one, Credentials: blobstore.Settings{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}})
	l.change(backuptypes.ScheduleChange{Keep: days(30)})
	if r := l.change(backuptypes.ScheduleChange{To: one}); r.NewKeys {
		t.Error("scheduling again reports new keys")
	}
	if _, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: two}); !errors.Is(err, blobstore.ErrOtherEndpoint) {
		t.Errorf("another endpoint: %v", err)
	}
	l.change(backuptypes.ScheduleChange{To: two, MemberCredentials: true})
	l.change(backuptypes.ScheduleChange{To: one})
	if want := []string{one + " id", one + " id", two + " ", one + " "}; !reflect.DeepEqual(opened, want) {
		t.Errorf("opened %q, want %q", opened, want)
	}
}

// TestCommandNamesStoredEndpoint checks that the printed command cannot send a key to Amazon S3 that
// is meant for another store.
func TestCommandNamesStoredEndpoint(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.change(backuptypes.ScheduleChange{To: "s3://b/x", Credentials: blobstore.Settings{"AWS_ENDPOINT_URL": "https://one:9000", "AWS_REGION": "r"}})
	if got := l.change(backuptypes.ScheduleChange{Keep: days(30)}).Schedule.Command(); !strings.Contains(got, " 's3://b/x?endpoint=https://one:9000&region=r' ") {
		t.Errorf("got %s", got)
	}
}

// TestConcurrentChanges changes the retention while another change probes its destination.
func TestConcurrentChanges(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.change(backuptypes.ScheduleChange{To: "/a"})
	raced := false
	l.open = func(string, func(string) string) (blobstore.Store, error) {
		if !raced {
			raced = true
			l.change(backuptypes.ScheduleChange{Keep: days(90)})
		}
		return l.store, nil
	}
	if v := l.change(backuptypes.ScheduleChange{To: "/b"}).Schedule; v.To != "/b" || v.Keep != *days(90) {
		t.Errorf("one change is lost: %+v", v)
	}
}

func TestDefaultKeepSparesExistingBackups(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	add := func(cluster uint64, age int) {
		name := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: uint64(100 - age), Time: l.clock().Add(-time.Duration(age) * 24 * time.Hour)}
		if err := l.store.Put(t.Context(), name.String(), strings.NewReader("backup")); err != nil {
			t.Fatal(err)
		}
	}
	add(l.o.Cluster+1, 80)
	add(l.o.Cluster, 15)
	l.change(backuptypes.ScheduleChange{To: "/a"}) // retention would keep that one
	if _, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{}); err != nil {
		t.Fatal(err)
	}
	add(l.o.Cluster, 60)
	if _, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: "/a"}); !errors.Is(err, ErrKeepNeeded) || !strings.Contains(fault.From(err).Hint, "--keep 61d") {
		t.Errorf("without --keep: %#v", err)
	}
	l.change(backuptypes.ScheduleChange{To: "/a", Keep: days(14)})
}

func TestEarlierCommandDoesNotResetKeep(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.change(backuptypes.ScheduleChange{To: "/a", Keep: days(90)})
	r := backuptypes.ScheduleRequest{To: "/a", Every: 86400, Log: 5, Keep: *days(14)}
	if _, err := l.SetSchedule(t.Context(), l.o.System, r); !errors.Is(err, errKeepReset) {
		t.Errorf("with its default: %v", err)
	}
	r.Keep = *days(30)
	if s, err := l.SetSchedule(t.Context(), l.o.System, r); err != nil || s.Schedule.Keep != r.Keep {
		t.Errorf("with --keep 30d: %v", err)
	}
}

func TestDeclaredScheduleKeepsTheRetentionPeriod(t *testing.T) {
	t.Parallel()
	seed, _ := seeder(t)
	l, ctx := emptyLeader(t), t.Context()
	to, long := seed(l).Schedule.To, 3*DefaultKeep
	testkit.Check(t, l.removeSchedule(ctx, l.o.System))
	testkit.Check(t, l.space.Store(ctx, []byte(caspace.DeploymentRow), deployment{Previous: &Schedule{Keep: long}})) // as after a restore
	short := new(seconds(DefaultKeep))
	for i, step := range []struct {
		change backuptypes.ScheduleChange
		err    error
		keep   time.Duration
	}{
		{backuptypes.ScheduleChange{To: to, Keep: short}, errShortened, 0},
		{backuptypes.ScheduleChange{To: to}, nil, long},
		{backuptypes.ScheduleChange{Keep: short, ShortenFrom: seconds(2 * DefaultKeep)}, errShortened, 0},
		{backuptypes.ScheduleChange{Keep: short, ShortenFrom: seconds(long), DryRun: true}, nil, long},
		{backuptypes.ScheduleChange{Keep: short, ShortenFrom: seconds(long)}, nil, DefaultKeep},
	} {
		step.change.KeepExisting = true
		got, err := l.ChangeSchedule(ctx, l.o.System, step.change)
		if !errors.Is(err, step.err) || err == nil && got.Schedule.Keep != seconds(step.keep) {
			t.Fatalf("step %d: got %+v (%v), want a period of %s (%v)", i, got, err, step.keep, step.err)
		}
	}
}

func TestTemporaryKeyIsNeverStored(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	const to = "s3://b/x?endpoint=https://one"
	for _, key := range []blobstore.Settings{
		{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "token"},
		{"AWS_ACCESS_KEY_ID": "ASIAEXAMPLE", "AWS_SECRET_ACCESS_KEY": "secret"},
	} {
		_, changed := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: to, Credentials: key})
		_, set := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: to, Every: 3600, Log: 1, Keep: 7200, Credentials: key})
		if !errors.Is(changed, errTemporaryKey) || !errors.Is(set, errTemporaryKey) {
			t.Errorf("got %v and %v, want %v", changed, set, errTemporaryKey)
		}
	}

	// Naming the destination drops a temporary key that an earlier release has stored.
	l.change(backuptypes.ScheduleChange{To: to})
	stored := []byte(`{"AWS_ACCESS_KEY_ID":"id","AWS_SECRET_ACCESS_KEY":"secret","AWS_SESSION_TOKEN":"token"}`)
	testkit.Check(t, l.space.Write(t.Context(), []byte(caspace.BackupCredentialsRow), stored))
	if r := l.change(backuptypes.ScheduleChange{To: to}); r.S3.Key != "" || !r.NewKeys {
		t.Errorf("the schedule still has the key %q", r.S3.Key)
	}
}
