package fdlimit

import "testing"

func TestConnectionsLeaveDescriptorsForFiles(t *testing.T) {
	for l, want := range map[Limit][4]int{1024: {704, 768, 832, 128}, 524288: {521788, 522288, 522788, 1000}} {
		if got := [4]int{l.Clients(), l.Operators(), l.Members(), l.Tables()}; got != want {
			t.Errorf("limit %d is divided into %v, want %v", l, got, want)
		}
	}
}
