package main

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// madeUpSamples are of members whose caches fill during the warm-up, with noise, and with a last ten minutes in which everything piles up.
func madeUpSamples(length, warmUp time.Duration, change func(*soakSample)) (samples []soakSample) {
	rng := rand.New(rand.NewPCG(1, 30))
	for at := time.Duration(0); at <= length; at += sampleEvery {
		for member := range soakSize {
			filled := at.Seconds() / warmUp.Seconds()
			s := soakSample{at: at, member: member, written: int64(filled * warmBytes)}
			for i, g := range soakGauges {
				s.values[i] = 130*min(filled, 1) + 2*g.allowance*rng.Float64()
				if at > length-10*time.Minute {
					s.values[i] += 100
				}
			}
			change(&s)
			samples = append(samples, s)
		}
	}
	return samples
}

func TestTrendsDistinguishLeaksFromNoise(t *testing.T) {
	grown := func(t *testing.T, samples []soakSample) []trend {
		t.Helper()
		trends, err := soakTrends(samples)
		check(t, err)
		return slices.DeleteFunc(trends, func(r trend) bool { return !r.grew() })
	}
	for _, warmUp := range []time.Duration{15 * time.Minute, 50 * time.Minute} {
		if got := grown(t, madeUpSamples(2*time.Hour, warmUp, func(*soakSample) {})); len(got) > 0 {
			t.Errorf("no leak, a warm-up of %v: %v", warmUp, got)
		}
	}
	// In an hour: a descriptor or a goroutine for every tenth fault, or some dozen bytes for each request.
	for gauge, hourly := range [gaugeCount]float64{gaugeResident: 30, gaugeHeap: 12, gaugeDescriptors: 18, gaugeGoroutines: 18, gaugeDisk: 60} {
		got := grown(t, madeUpSamples(2*time.Hour, 15*time.Minute, func(s *soakSample) {
			if s.member == survivor {
				s.values[gauge] += hourly * s.at.Hours()
			}
		}))
		if len(got) != 1 || got[0].member != survivor || got[0].gauge != gauge {
			t.Errorf("a leak of %v %s an hour: found %v", hourly, soakGauges[gauge].name, got)
		}
	}
	for name, samples := range map[string][]soakSample{
		"no samples":        nil,
		"never warm":        madeUpSamples(2*time.Hour, 3*time.Hour, func(*soakSample) {}),
		"warm near the end": madeUpSamples(2*time.Hour, 115*time.Minute, func(*soakSample) {}),
		"the survivor falls silent": slices.DeleteFunc(madeUpSamples(2*time.Hour, 15*time.Minute, func(*soakSample) {}),
			func(s soakSample) bool { return s.member == survivor && s.at > time.Hour }),
	} {
		if trends, err := soakTrends(samples); err == nil {
			t.Errorf("%s: judged as %v", name, trends)
		}
	}
}
