package services

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func FuzzLeaseID(f *testing.F) {
	for _, seed := range []string{"", "694d7a", "-00000000000000e1", "8000000000000000"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		id, err := parseLeaseID(text)
		if again, _ := parseLeaseID(id.String()); err == nil && again != id {
			t.Errorf("%q is %v, which parses as %v", text, id, again)
		}
	})
}

func FuzzSemaphore(f *testing.F) {
	for _, seed := range []string{"", "null", `{"Limit": 2}`, `{"Limit": 1, "Holders": {"s": true}}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		fuzztest.Limit(t, len(value))
		if s := semaphoreOf(value); s != nil && s.Limit < 1 {
			t.Errorf("%q is a semaphore without slots", value)
		}
	})
}
