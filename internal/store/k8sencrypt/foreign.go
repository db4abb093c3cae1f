package k8sencrypt

import (
	"bytes"
	"slices"
)

// KeyPrefixes returns what the values of each key of s begin with, such as
// "k8s:enc:aesgcm:v1:key1:", sorted. After Passing it includes the previous keys.
func (s *Set) KeyPrefixes() []string {
	prefixes := append([]string{}, s.own...)
	for _, list := range s.rules {
		for _, p := range list {
			for _, k := range p.keys {
				prefixes = append(prefixes, p.kind.prefix()+k.name+":")
			}
		}
	}
	slices.Sort(prefixes)
	return slices.Compact(prefixes)
}

// AnyKey returns the argument of Passing for a store whose previous keys are unknown. Only the
// values of a kms provider are then foreign, because the store has no such provider.
func AnyKey() []string {
	return []string{kindCBC.prefix(), kindGCM.prefix(), kindSecretbox.prefix()}
}

// Passing returns a Set that stores and returns foreign values unchanged, so that they never
// depend on the store's configuration. previous are the KeyPrefixes of all earlier configurations:
// a value of a key that was removed is an error, not a foreign value.
func (s *Set) Passing(previous []string) *Set {
	out := &Set{prefix: s.prefix, rules: s.rules, passing: true, own: previous}
	out.own = out.KeyPrefixes()
	return out
}

// Foreign reports whether a client, such as kube-apiserver, has encrypted value with a key that
// the store never had. It is always false unless s is the result of Passing.
func (s *Set) Foreign(value []byte) bool {
	return s.passing && bytes.HasPrefix(value, []byte(encPrefix)) && !slices.ContainsFunc(s.own, func(prefix string) bool {
		return len(value) >= len(prefix) && string(value[:len(prefix)]) == prefix
	})
}
