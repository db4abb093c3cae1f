// Package template pins consul-template, which the tests in test/clients run.
package template
