"""Channels: ``kv.subscribe`` receives what ``kv.publish`` sends."""
