package main

func init() { failoverScripts = append(failoverScripts, "kvorum cert list") }
