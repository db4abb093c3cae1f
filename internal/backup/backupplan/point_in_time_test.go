package backupplan

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func berlinNow(t testing.TB) time.Time {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 12, 26, 15, 0, 0, 0, berlin)
}

func TestParsePointInTime(t *testing.T) {
	t.Parallel()
	now := berlinNow(t)
	for want, texts := range map[string][]string{
		"2026-12-26T13:55:00Z": {"5m ago", "5 minutes ago", "5min ago", "-5m", "5m", "300 s ago", " 5M  AGO ", "14:55", "today 14:55", "14:55 today", "2:55pm", "13:55 UTC", "13:55Z"},
		"2026-12-26T14:00:00Z": {"now", " Now "},
		"2026-12-26T12:30:00Z": {"1h30m ago", "1 hour 30 minutes ago", "1.5h ago"},
		"2026-12-26T13:00:00Z": {"an hour ago", "2pm", "2 PM"},
		"2026-12-24T14:00:00Z": {"2 days ago", "2d ago"},
		"2026-12-25T13:30:00Z": {"yesterday 14:30", "yesterday at 14:30", "14:30 yesterday", "Yesterday 2:30 pm"},
		"2026-12-21T23:00:00Z": {"2026-12-22", "22.12.2026", "Dec 22", "22 December 2026", "12/22/2026", "22/12/2026"},
		"2025-12-26T23:00:00Z": {"Dec 27"},
		"2026-12-22T13:00:00Z": {
			"2026-12-22T13:00:00Z", "2026-12-22T14:00:00+01:00", "2026-12-22T14:00", "2026-12-22 14:00", "2026-12-22 14:00:00", "2026/12/22 14:00",
			"2026-12-22 13:00 UTC", "2026-12-22t13:00z", "2026-12-22 08:00 -0500", "2026-12-22 18:30+05:30", "2026-12-22 14:00:00 +0100 CET", "2026-12-22 14:00+01",
			"Tue Dec 22 14:00:00 CET 2026", "Tue 2026-12-22 14:00:00 CET", "Dec 22 14:00:00", "Dec 22, 2026 2:00 PM", "Tue, 22 Dec 2026 13:00:00 GMT",
			"20261222T130000Z", "@1797944400",
		},
		"2026-12-22T13:00:00.25Z": {"2026-12-22 14:00:00.250", "20261222T130000.250Z", "2026-12-22T13:00:00.250Z"},
		"2026-10-25T00:30:00Z":    {"2026-10-25 02:30 CEST"},
		"2026-10-25T01:30:00Z":    {"2026-10-25 02:30 CET"},
	} {
		for _, text := range texts {
			got, err := ParsePointInTime(text, now)
			if err != nil || got.Revision != 0 || got.Time.UTC().Format(time.RFC3339Nano) != want {
				t.Errorf("%q = %v, %v; want %s", text, got.Time.UTC(), err, want)
			}
		}
	}
	if got, err := ParsePointInTime("4711", now); err != nil || got != (Target{Revision: 4711}) {
		t.Errorf("a revision = %+v, %v", got, err)
	}
	for text, want := range map[string]string{
		"01/02/2026":           "write 2026-01-02 or 2026-02-01",
		"2026-10-25 02:30":     "occurred twice",
		"2026-03-29 02:30":     "was skipped",
		"2026-12-22 14:00 EST": "not this host's time zone",
		"2026-02-30":           "expected",
		"25:00":                "expected",
		"5 months ago":         "expected",
		"0":                    "expected",
		"-5":                   "expected",
		" ":                    "expected",
		"0001-01-01T00:00:00Z": "expected",
	} {
		if got, err := ParsePointInTime(text, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q = %+v, %v; want an error with %q", text, got, err, want)
		}
	}
}

// FuzzPointInTime checks that an accepted text is a revision or a time. The zero value would
// restore the newest state.
func FuzzPointInTime(f *testing.F) {
	for _, text := range []string{"4711", "1h30m ago", "yesterday 2:30 pm", "Tue Dec 22 14:00:00 CET 2026", "2026-12-22 18:30+05:30", "01/02/2026", "@1"} {
		f.Add(text)
	}
	now := berlinNow(f)
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if p, err := ParsePointInTime(text, now); err == nil && (p.Revision > 0) == !p.Time.IsZero() {
			t.Errorf("%q = %+v", text, p)
		}
	})
}
