package certs

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{
		0: "0s", 10 * time.Second: "10s", time.Minute: "1m", 10 * time.Minute: "10m", time.Hour: "1h", 90 * time.Minute: "1h30m", 36 * time.Hour: "36h",
		time.Hour + time.Second: "1h0m1s", 90 * day: "90d", 100 * time.Hour: "100h",
	} {
		text := Duration(d).String()
		var back Duration
		if err := back.UnmarshalText([]byte(text)); err != nil || text != want || back != Duration(d) {
			t.Errorf("%v: %q, which is %v: %v", d, text, back, err)
		}
	}
}
