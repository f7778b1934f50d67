FROM python:3.13-alpine
COPY app.py /
EXPOSE 7100
ENTRYPOINT ["python3", "/app.py"]
