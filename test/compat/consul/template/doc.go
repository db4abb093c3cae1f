// Package template pins consul-template, which `make test-consul-clients` builds and runs.
package template
