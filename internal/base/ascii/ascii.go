// Package ascii converts the case of names without Unicode's tables, which may differ between the
// builds that members run.
package ascii

// Lower converts ASCII letters to lower case and keeps all other bytes. The catalog, the ACL store
// and DNS compare names in this form.
func Lower(name string) string {
	for i := 0; i < len(name); i++ {
		if c := name[i]; c >= 'A' && c <= 'Z' {
			b := []byte(name)
			for ; i < len(b); i++ {
				if c := b[i]; c >= 'A' && c <= 'Z' {
					b[i] = c + ('a' - 'A')
				}
			}
			return string(b)
		}
	}
	return name
}
