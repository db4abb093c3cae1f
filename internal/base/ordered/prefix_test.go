package ordered

import "testing"

func TestPrefixEnd(t *testing.T) {
	t.Parallel()
	for prefix, want := range map[string]string{"": "", "\xff\xff": "", "a/": "a0", "a\xff\xff": "b", "\xffa": "\xffb"} {
		key := []byte(prefix)
		if got := PrefixEnd(key); string(got) != want || (got == nil) != (want == "") || string(key) != prefix {
			t.Errorf("PrefixEnd(%q) = %q and leaves %q, want %q and an unchanged prefix", prefix, got, key, want)
		}
	}
}
