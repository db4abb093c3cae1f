package access

import (
	"testing"
	"time"
	_ "time/tzdata" // the host may have no time zone database
)

func TestOccurrences(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ zone, local, first, last string }{
		{"Europe/Berlin", "2025-10-26T01:59", "23:59", "23:59"},
		{"Europe/Berlin", "2025-10-26T02:30", "00:30", "01:30"},
		{"Europe/Berlin", "2025-10-26T03:00", "02:00", "02:00"},
		{"Europe/Berlin", "2025-03-30T03:30", "01:30", "01:30"},
		{"America/New_York", "2025-11-02T01:30", "05:30", "06:30"},
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		local, err := time.ParseInLocation(localTime, c.local, zone)
		if err != nil {
			t.Fatal(err)
		}
		if first, last := occurrences(local); first.UTC().Format("15:04") != c.first || last.UTC().Format("15:04") != c.last {
			t.Errorf("%s in %s is from %v to %v, want %s to %s UTC", c.local, c.zone, first, last, c.first, c.last)
		}
	}
	if first, last := occurrences(time.Time{}); first != (time.Time{}) || last != (time.Time{}) {
		t.Errorf("an absent limit became %v and %v", first, last)
	}
}
