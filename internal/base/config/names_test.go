package config

import (
	"strings"
	"testing"
)

func TestAdvertisedNamesMustFitACertificate(t *testing.T) {
	for names, valid := range map[string]bool{
		"db.example.com,db,10.0.0.1,fd00::1": true,
		"":                                   false,
		"https://db":                         false,
		"db:2379":                            false,
		"*.example.com":                      false,
		"0.0.0.0":                            false,
		"10.0.0.256":                         false,
		strings.Repeat("a,", maxAdvertisedNames) + "a": false,
	} {
		c := Server()
		c.Advertise.Names = strings.Split(names, ",")
		if _, err := c.Validate(); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %t", names, err, valid)
		}
	}
}
