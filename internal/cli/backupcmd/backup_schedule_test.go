package backupcmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// TestScheduleOnEarlierRelease talks to a member that can only replace the whole schedule.
func TestScheduleOnEarlierRelease(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", "")
	var mu sync.Mutex
	stored := backuptypes.ScheduleView{To: "/a", Every: 86400, Log: 5, Keep: 90 * 86400, Recipients: []string{"age1x"}}
	mux := http.NewServeMux()
	mux.HandleFunc(admintypes.AdminPrefix+"backup/schedule", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPost {
			stored = backuptypes.ScheduleView{}
			if err := json.NewDecoder(r.Body).Decode(&stored); err != nil {
				t.Error(err)
			}
		}
		if err := json.NewEncoder(w).Encode(backuptypes.Status{Schedule: &stored}); err != nil {
			t.Error(err)
		}
	})
	member := httptest.NewServer(mux)
	defer member.Close()
	for _, step := range []struct{ args, prints, stores string }{
		{"/a", "nothing changed", "/a --every 1d --log-every 5s --keep 90d --recipient age1x"},
		{"--every 6h", "every from 1d to 6h", "/a --every 6h --log-every 5s --keep 90d --recipient age1x"},
		{"--recipient none -o json", `"recipients from age1x to none"`, "/a --every 6h --log-every 5s --keep 90d"},
		{"s3://b --member-credentials", "the backups in /a remain", "s3://b --every 6h --log-every 5s --keep 90d"},
		{"--keep 30d", "would delete the stored S3 credentials", "s3://b --every 6h --log-every 5s --keep 90d"},
	} {
		var out strings.Builder
		root := cmdutil.NewRoot(NewBackup())
		root.SetOut(&out)
		root.SetArgs(strings.Fields("backup schedule --endpoints " + member.URL + " " + step.args))
		cmdutil.Execute(t.Context(), root, &out)
		mu.Lock()
		if got := stored.Command(); !strings.Contains(out.String(), step.prints) || got != "holdfast backup schedule "+step.stores {
			t.Errorf("%s stores %s and prints:\n%s", step.args, got, out.String())
		}
		mu.Unlock()
	}
}

func TestScheduleChangeOmitsUnknownProgress(t *testing.T) {
	t.Parallel()
	schedule, at := &backuptypes.ScheduleView{To: "/a"}, time.Unix(1e9, 0)
	for progress, shown := range map[*backuptypes.Progress]bool{{}: false, {State: at, Covered: at}: true} {
		var out strings.Builder
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		r := backuptypes.ScheduleResult{Previous: schedule, Schedule: schedule, Progress: progress}
		if err := new(scheduleFlags).print(cmd, &r); err != nil || strings.Contains(out.String(), "latest full backup") != shown {
			t.Errorf("%+v: %v\n%s", progress, err, &out)
		}
	}
}
