package k8sencrypt

import (
	"bytes"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func kmsValues() map[string]string {
	const prefix = "k8s:enc:kms:v2:holdfast:"
	return map[string]string{
		prefix + "\x0a\x03a:b\x12\x02id\x1a\x01s\x28\x01":       "id",
		prefix + "\x28\x01\x12\x02id":                           "id",
		prefix + "\x0a\x04\x12\x02id":                           "", // only within the encrypted data
		prefix + "\x12\x03id":                                   "",
		prefix + "\x12":                                         "",
		prefix + "\x0d\x00\x12\x02id":                           "",
		prefix + "\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01": "",
		prefix:                               "",
		"k8s:enc:kms:v2:holdfast":            "",
		"k8s:enc:kms:v1:holdfast:\x12\x02id": "",
		"k8s:enc:aesgcm:v1:key:\x12\x02id":   "",
		"":                                   "",
	}
}

func TestParseKMSKeyID(t *testing.T) {
	t.Parallel()
	for value, want := range kmsValues() {
		if got := ParseKMSKeyID([]byte(value)); string(got) != want {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}

func FuzzParseKMSKeyID(f *testing.F) {
	for value := range kmsValues() {
		f.Add([]byte(value))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		fuzztest.Limit(t, len(value))
		if id := ParseKMSKeyID(value); id != nil && (!bytes.HasPrefix(value, []byte(kmsV2Prefix)) || !bytes.Contains(value, id)) {
			t.Errorf("%q has the key ID %q", value, id)
		}
	})
}
