module lab

// The tests run on a simulated clock, which needs testing/synctest.
go 1.25
