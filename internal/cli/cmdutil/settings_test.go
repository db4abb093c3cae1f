package cmdutil

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestSettingChanges(t *testing.T) {
	t.Parallel()
	before := []Setting{{Name: "keep", Value: "90d"}, {Name: "every", Value: "1d"}, {Name: "region", Value: "north"}, {Name: "recipients", Value: ""}}
	after := []Setting{{Name: "keep", Value: "90d"}, {Name: "every", Value: "6h"}, {Name: "recipients", Value: "a, b"}}
	var out strings.Builder
	PrintChanges(&out, "the schedule", SettingChanges(before, after))
	PrintChanges(&out, "the schedule", SettingChanges(after, after))
	want := `changed in the schedule:
  every from 1d to 6h
  recipients from none to a, b
  region from north to none
nothing changed in the schedule
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}

func TestGivenList(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ given, want []string }{
		{[]string{"a", "b"}, []string{"a", "b"}},
		{[]string{"none"}, nil},
		{[]string{""}, nil},
	} {
		if got, err := ListFromFlag("x", c.given); err != nil || got == nil || !slices.Equal(got, c.want) {
			t.Errorf("%q: got %q, %v", c.given, got, err)
		}
	}
	if _, err := ListFromFlag("x", []string{"a", "none"}); !errors.Is(err, ErrUsage) {
		t.Errorf("none beside a value: %v", err)
	}
}
