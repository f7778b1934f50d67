"""The histories and the Porcupine program of the checker benchmark."""
