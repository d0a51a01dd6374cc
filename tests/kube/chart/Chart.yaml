apiVersion: v2
name: chime
version: 1.0.0
