# The examples in Python and Go, as build.sh has built them: `scripts/images.sh trilith-grpc`.
FROM python:3.15-slim
COPY requirements.txt .
RUN pip install --no-cache-dir --requirement requirements.txt
COPY python /app/python
COPY go/app /app/go
USER 10001:10001
