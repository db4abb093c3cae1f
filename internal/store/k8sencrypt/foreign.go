package k8sencrypt

import (
	"bytes"
	"slices"
)

// KeyPrefixes returns the sorted value prefixes of the encryption keys in s, such as
// "k8s:enc:aesgcm:v1:key1:". For a Set returned by WithPassthrough, the result includes the
// prefixes of the previous keys.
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

// AnyKey returns the argument to WithPassthrough for a store whose previous keys are unknown. With
// this argument, only values from a kms provider are treated as foreign, because the store does not
// support kms providers.
func AnyKey() []string {
	return []string{kindCBC.prefix(), kindGCM.prefix(), kindSecretbox.prefix()}
}

// WithPassthrough returns a Set that stores and returns foreign values unchanged, so that they
// never depend on the store's configuration. The previous argument holds the KeyPrefixes of all
// earlier configurations, so that a value encrypted with a removed key causes an error instead of
// being treated as foreign.
func (s *Set) WithPassthrough(previous []string) *Set {
	out := &Set{prefix: s.prefix, rules: s.rules, passthrough: true, own: previous}
	out.own = out.KeyPrefixes()
	return out
}

// Foreign reports whether value was encrypted by a client, such as kube-apiserver, with a key that
// the store has never had. It always returns false unless s was returned by WithPassthrough.
func (s *Set) Foreign(value []byte) bool {
	return s.passthrough && bytes.HasPrefix(value, []byte(encPrefix)) && !slices.ContainsFunc(s.own, func(prefix string) bool {
		return len(value) >= len(prefix) && string(value[:len(prefix)]) == prefix
	})
}
