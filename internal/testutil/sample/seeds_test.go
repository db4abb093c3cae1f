package sample

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSeedsAreConsecutive(t *testing.T) {
	t.Setenv(SeedVariable, "7")
	t.Setenv(MinutesVariable, "")

	if got, want := slices.Collect(Seeds(3)), []uint64{7, 8, 9}; !slices.Equal(got, want) {
		t.Errorf("Seeds(3) = %v, want %v", got, want)
	}
}

func TestSeedsOfSearchEndWithItsTime(t *testing.T) {
	t.Setenv(SeedVariable, "7")
	t.Setenv(MinutesVariable, "1")

	synctest.Test(t, func(t *testing.T) {
		var got []uint64
		for seed := range Seeds(1) {
			got = append(got, seed)
			<-time.After(25 * time.Second)
		}
		if want := []uint64{7, 8, 9}; !slices.Equal(got, want) {
			t.Errorf("a search of one minute has the seeds %v, want %v", got, want)
		}
	})
}
