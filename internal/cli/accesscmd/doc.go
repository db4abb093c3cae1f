// Package accesscmd implements `holdfast access`, which gives people and programs access to a
// cluster. Package subjects implements the server side.
package accesscmd
